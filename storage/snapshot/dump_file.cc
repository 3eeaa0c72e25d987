#include "storage/snapshot/dump_file.h"

#include <algorithm>

namespace rallypoint::storage {

Status DumpFile::append(std::string_view first, std::string_view second) {
  const DiskBudget budget = DiskBudget::of(file_system_, directory_);
  RALLY_RETURN_IF_ERROR(
      budget.check(use_, "a snapshot in " + directory_, bytes_ + first.size() + second.size(), bytes_));
  RALLY_RETURN_IF_ERROR(file_.write_at(bytes_, {first, second}));
  bytes_ += first.size() + second.size();
  if (bytes_ - synced_bytes_ < piece_bytes_) return Status::ok();
  synced_bytes_ = bytes_;
  return file_.sync();
}

}  // namespace rallypoint::storage
