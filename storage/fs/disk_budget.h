// DiskBudget: one measurement of a disk, and all rules for who may use its free space, in physical bytes.
//
//   free space, in reserves   what ends below it
//   5/4                       deferrable work: dumps and the log that are kept for followers
//   9/8                       the disk is short, and finished snapshots for followers are deleted
//   1                         backups, also finished ones. Then the disk is full, and clients add no data
//                             (server/node/disk_guard.h)
//   1/16, the floor           all other writes of clients, and work that frees space
//
// The log and the engine's flushes never ask, so the floor is theirs. Other work asks for all its room before
// it begins, and again for each piece. A small disk can afford only a small reserve, so its log and the
// engine's files are smaller too.
//
// A member whose disk is meant for other programs holds its room in a file instead (hold_room_in()). That
// file counts as free space, and the reserve is that of a small disk.
//
// It is a plain value, and any thread may take a measurement.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

enum class DiskUse : uint8_t {
  kDeferrable,  ///< The member repeats it by itself, so it stays well above the reserve.
  kBackup,      ///< It leaves the reserve alone.
  kEssential,   ///< It frees space or repairs a member, so it may use the reserve.
};

/// The difference, or 0 if it would be negative.
constexpr uint64_t bytes_above(uint64_t bytes, uint64_t level) {
  return bytes - std::min(bytes, level);
}

/// True if a disk, a user's quota or the budget had no room. Such an error passes when space is freed.
bool is_lack_of_room(const Status& status);
Status lack_of_room(std::string message);

struct DiskBudget {
  /// A disk that reports no size counts as large and empty.
  static constexpr uint64_t kUnknownBytes = uint64_t{1} << 60;
  /// The reserve of a process that holds its room in a file, unless the disk's is smaller.
  static constexpr uint64_t kHeldReserveBytes = 8 << 20;

  /// Applies to all later measurements of this process. Call it before other threads measure. The caller
  /// keeps the file allocated. An empty path restores the default.
  static void hold_room_in(std::string file);

  /// Measures the disk that holds the path, or would hold it.
  static DiskBudget of(FileSystem& file_system, const std::string& path);
  /// The same on the real file system.
  static DiskBudget of(const std::string& path);

  uint64_t total_bytes = kUnknownBytes;
  uint64_t free_bytes = kUnknownBytes;
  bool holds_room = false;

  [[nodiscard]] bool is_known() const { return total_bytes != kUnknownBytes; }

  /// The size from which the reserve follows. Other members compute this member's reserve from it.
  [[nodiscard]] uint64_t nominal_bytes() const {
    return holds_room ? std::min(total_bytes, 3 * kHeldReserveBytes) : total_bytes;
  }
  [[nodiscard]] uint64_t reserve_bytes() const {
    return std::min(std::clamp<uint64_t>(nominal_bytes() / 10, 32 << 20, 512 << 20), nominal_bytes() / 3);
  }
  /// A full disk has room again with this much. The gap keeps it from changing back and forth.
  [[nodiscard]] uint64_t resume_bytes() const { return reserve_bytes() + reserve_bytes() / 8; }
  [[nodiscard]] uint64_t floor_bytes() const { return reserve_bytes() / 16; }
  [[nodiscard]] bool is_full() const { return free_bytes < reserve_bytes(); }
  [[nodiscard]] bool is_short() const { return free_bytes < resume_bytes(); }

  /// What such work must leave free.
  [[nodiscard]] uint64_t kept_bytes(DiskUse use) const {
    if (use == DiskUse::kEssential) return floor_bytes();
    return reserve_bytes() + (use == DiskUse::kDeferrable ? reserve_bytes() / 4 : 0);
  }
  [[nodiscard]] uint64_t room(DiskUse use) const { return bytes_above(free_bytes, kept_bytes(use)); }
  /// Such a file counts as essential, so that a small state can be saved from a full disk.
  [[nodiscard]] bool is_negligible(uint64_t bytes) const { return bytes <= reserve_bytes() / 8; }
  /// Asks for the rest of a file of `bytes`, of which the disk already has `written`. The error has the
  /// reason kDiskFull and begins with `what`.
  Status check(DiskUse use, std::string_view what, uint64_t bytes, uint64_t written = 0) const;

  [[nodiscard]] uint64_t spare_file_bytes() const {
    return std::min<uint64_t>(reserve_bytes() / 4, 64 << 20);
  }
  [[nodiscard]] uint64_t log_bytes_max() const { return std::max<uint64_t>(total_bytes / 16, 2 << 20); }
  [[nodiscard]] uint64_t log_segment_bytes_max() const {
    return std::max<uint64_t>(total_bytes / 64, 1 << 20);
  }
  /// The largest memtable or table. So the reserve suffices for the next flush and for a compaction.
  [[nodiscard]] uint64_t table_bytes_max() const { return std::max<uint64_t>(total_bytes / 256, 512 << 10); }

  /// Says that the disk of `path` is full, and how much must be free. Released clients read this sentence.
  [[nodiscard]] std::string describe_need(const std::string& path, uint64_t needed_bytes) const;
};

}  // namespace rallypoint::storage
