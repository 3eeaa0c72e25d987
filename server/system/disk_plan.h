// DiskPlan: the sizes that a member derives from the size of its data disk.
//
// The reserve takes what is still written after growth has been refused: writes on their way, the engine's
// memory, deletes, and the copies with which the engine frees space. A small disk can afford only a small
// reserve, so its log and the engine's files are smaller too.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>

namespace rallypoint::server {

struct DiskPlan {
  /// For the disk that holds the path, or would hold it.
  static DiskPlan of(const std::string& path);

  uint64_t total_bytes = UINT64_MAX;  ///< An unknown disk counts as large.

  /// With less free space, the disk counts as full.
  [[nodiscard]] uint64_t reserve_bytes() const {
    return std::min(std::clamp<uint64_t>(total_bytes / 10, 32 << 20, 512 << 20), total_bytes / 3);
  }
  /// With this much it has room again. The gap keeps it from changing back and forth.
  [[nodiscard]] uint64_t resume_bytes() const { return reserve_bytes() + reserve_bytes() / 8; }
  [[nodiscard]] uint64_t spare_file_bytes() const {
    return std::min<uint64_t>(reserve_bytes() / 4, 64 << 20);
  }
  [[nodiscard]] uint64_t log_bytes_max() const { return std::max<uint64_t>(total_bytes / 16, 2 << 20); }
  [[nodiscard]] uint64_t log_segment_bytes_max() const {
    return std::max<uint64_t>(total_bytes / 64, 1 << 20);
  }
};

}  // namespace rallypoint::server
