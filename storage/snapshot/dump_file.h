// DumpFile: writes a large file from front to back on the disk that also holds the log. It syncs in small
// pieces, so that a sync of the log never waits for much, and it stops before the disk is full, because a
// dump can wait and the log cannot. Owned by the one thread that writes the dump.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/status.h"
#include "storage/fs/disk_budget.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

class DumpFile {
 public:
  /// A backup is less urgent than a snapshot for a follower.
  static constexpr uint64_t kBackupPieceBytes = 256 << 10, kSnapshotPieceBytes = 1 << 20;

  /// `file` is empty, lies in `directory`, and outlives this object.
  /// `piece_bytes` are made durable at a time: a sync of the log, on the same disk, waits for no more.
  DumpFile(FileSystem& file_system, std::string directory, File& file,
           uint64_t piece_bytes = kSnapshotPieceBytes, DiskUse use = DiskUse::kDeferrable)
      : file_system_(file_system),
        directory_(std::move(directory)),
        file_(file),
        piece_bytes_(piece_bytes),
        use_(use) {}

  /// ResourceExhausted: the disk or its budget has no room.
  Status append(std::string_view first, std::string_view second = {});
  /// Replaces bytes that were appended before.
  Status overwrite(uint64_t offset, std::string_view bytes) { return file_.write_at(offset, bytes); }
  Status sync() { return file_.sync(); }
  [[nodiscard]] uint64_t bytes() const { return bytes_; }

 private:
  FileSystem& file_system_;
  std::string directory_;
  File& file_;
  const uint64_t piece_bytes_;
  const DiskUse use_;
  uint64_t bytes_ = 0;
  uint64_t synced_bytes_ = 0;
};

}  // namespace rallypoint::storage
