#include "storage/snapshot/dump_file.h"

#include <algorithm>

namespace rallypoint::storage {
namespace {

/// Of the disk, kept for the log and the engine: a twentieth, but not more than this.
constexpr uint64_t kKeptBytesMax = 256 << 20;

}  // namespace

Status DumpFile::check_room() {
  const auto disk = file_system_.space(directory_);
  if (!disk.is_ok()) return disk.status();
  const uint64_t kept = std::min(disk->total_bytes / 20, kKeptBytesMax);
  if (disk->free_bytes >= kept) return Status::ok();
  return Status::resource_exhausted("no snapshot is written to " + directory_ + ": only " +
                                    std::to_string(disk->free_bytes / 1'000'000) +
                                    " MB are free there, and " + std::to_string(kept / 1'000'000) +
                                    " are kept for the log; free space on this disk, or ask another member");
}

Status DumpFile::append(std::string_view first, std::string_view second) {
  RALLY_RETURN_IF_ERROR(check_room());
  RALLY_RETURN_IF_ERROR(file_.write_at(bytes_, {first, second}));
  bytes_ += first.size() + second.size();
  if (bytes_ - synced_bytes_ < piece_bytes_) return Status::ok();
  synced_bytes_ = bytes_;
  return file_.sync();
}

}  // namespace rallypoint::storage
