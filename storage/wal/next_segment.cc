#include "storage/wal/next_segment.h"

#include "storage/fs/disk_budget.h"
#include "storage/wal/wal.h"

namespace rallypoint::storage {

SegmentPreparer& NextSegment::preparer() {
  if (preparer_) return *preparer_;
  const bool has_room =
      DiskBudget::of(file_system_, directory_).room(DiskUse::kDeferrable) >= options_.segment_bytes;
  return preparer_.emplace(file_system_, directory_, number_,
                           has_room ? options_.segment_bytes : options_.hasty_segment_bytes);
}

Result<bool> NextSegment::step() {
  const std::lock_guard lock(mutex_);
  RALLY_RETURN_IF_ERROR(failure_);
  SegmentPreparer& file = preparer();
  if (is_bulky_.load(std::memory_order_relaxed)) file.limit_to(options_.hasty_segment_bytes);
  Result<bool> more = file.step(options_.prepare_step_bytes);
  // A full disk is no reason to stop yet: the present segment may have room, and space may be freed.
  if (more.status().code() != Code::kResourceExhausted || file.has_failed_sync()) failure_ = more.status();
  return more;
}

Result<SegmentWriter> NextSegment::take(DirectoryId id, uint64_t bytes_min) {
  const std::lock_guard lock(mutex_);
  RALLY_RETURN_IF_ERROR(failure_);
  SegmentPreparer& file = preparer();
  failure_ = file.finish(bytes_min);
  RALLY_RETURN_IF_ERROR(failure_);
  SegmentWriter writer(file.take_file(), id, number_++, file.bytes());
  preparer_.reset();
  return writer;
}

bool NextSegment::has_failed() const {
  const std::lock_guard lock(mutex_);
  return !failure_.is_ok();
}

}  // namespace rallypoint::storage
