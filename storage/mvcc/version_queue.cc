#include "storage/mvcc/version_queue.h"

#include <algorithm>
#include <iterator>

#include "raft/base/check.h"

namespace rallypoint::mvcc {

void VersionQueue::push(const Version& version, uint32_t link, int64_t dead_at) {
  if (groups_.empty() || dead_at - groups_.back().dead_at > UINT8_MAX ||
      end_ - groups_.back().position == kGroupVersionsMax)
    groups_.push_back({end_, dead_at, pushed_bytes_});
  RALLY_CHECK(dead_at >= groups_.back().dead_at, "dead_at", dead_at);
  const size_t index = end_++ % kChunkVersions;
  if (index == 0 || chunks_.empty()) chunks_.push_back(std::make_unique<Chunk>());
  Chunk& last = *chunks_.back();
  last.versions[index] = version;
  last.links[index] = link;
  last.distances[index] = static_cast<uint8_t>(dead_at - groups_.back().dead_at);
  pushed_bytes_ += version.row_bytes;
}

void VersionQueue::pop() {
  RALLY_CHECK(begin_ != end_, "position", begin_);
  popped_bytes_ += version(begin_).row_bytes;
  if (++begin_ % kChunkVersions == 0) {
    chunks_.pop_front();
    ++first_chunk_;
  }
  if (begin_ == (groups_.size() > 1 ? groups_[1].position : end_)) groups_.pop_front();
}

std::deque<VersionQueue::Group>::const_iterator VersionQueue::last_group_with_dead(int64_t compacted) const {
  const auto begins_dead = [compacted](const Group& group) { return group.dead_at <= compacted; };
  return std::prev(std::partition_point(groups_.begin(), groups_.end(), begins_dead));
}

uint64_t VersionQueue::end_of_dead(int64_t compacted) const {
  if (!has_dead(compacted)) return begin_;
  const auto group = last_group_with_dead(compacted);
  uint64_t low = std::max(group->position, begin_);
  uint64_t high = std::next(group) == groups_.end() ? end_ : std::next(group)->position;
  while (low < high) {
    const uint64_t middle = low + (high - low) / 2;
    if (group->dead_at + distance(middle) <= compacted)
      low = middle + 1;
    else
      high = middle;
  }
  return low;
}

int64_t VersionQueue::dead_bytes(int64_t compacted) const {
  if (!has_dead(compacted)) return 0;
  const Group& group = *last_group_with_dead(compacted);
  int64_t bytes = group.position > begin_ ? group.bytes_before - popped_bytes_ : 0;
  const uint64_t end = end_of_dead(compacted);
  for (uint64_t position = std::max(group.position, begin_); position < end; ++position)
    bytes += version(position).row_bytes;
  return bytes;
}

}  // namespace rallypoint::mvcc
