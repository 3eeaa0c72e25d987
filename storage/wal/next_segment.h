// NextSegment: the file that the log will use when its present segment is full.
//
// One thread writes its zeros in small steps, while another appends to the log. The appending thread takes
// the file as far as it has come, so it waits for one step at most.
//
// Wal owns it. Thread safe, if the file system is.
#pragma once

#include <atomic>
#include <cstdint>
#include <mutex>
#include <optional>
#include <string>
#include <utility>

#include "storage/wal/segment.h"

namespace rallypoint::storage {

struct WalOptions;

class NextSegment {
 public:
  /// `options` must outlive it.
  NextSegment(FileSystem& file_system, std::string directory, const WalOptions& options)
      : file_system_(file_system), directory_(std::move(directory)), options_(options) {}

  /// Names the segment, before any other call. An earlier process may have left a part of its zeros.
  void begin_with(uint64_t number) { number_ = number; }
  /// While frames are bulky, the file gets few zeros, because they would halve the speed of the disk.
  void set_bulky(bool is_bulky) { is_bulky_.store(is_bulky, std::memory_order_relaxed); }
  /// Returns whether more steps are needed. After an error, it may be called again unless has_failed().
  Result<bool> step();
  /// Returns the durable file with at least `bytes_min` zeros, or with all that were planned. Later steps
  /// make the file after it.
  Result<SegmentWriter> take(DirectoryId id, uint64_t bytes_min);
  /// True after any error of step() but a lack of room or descriptors. step() and take() then repeat it.
  [[nodiscard]] bool has_failed() const;

 private:
  /// Requires mutex_.
  SegmentPreparer& preparer();

  FileSystem& file_system_;
  const std::string directory_;
  const WalOptions& options_;
  std::atomic<bool> is_bulky_{false};
  mutable std::mutex mutex_;  ///< Guards the rest, and is held while the disk works.
  uint64_t number_ = 0;
  std::optional<SegmentPreparer> preparer_;
  Status failure_;
};

}  // namespace rallypoint::storage
