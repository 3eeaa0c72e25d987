// VersionQueue holds versions in the order in which compaction deletes them, in 29 bytes each.
//
// A version is dead once a certain revision is compacted. These revisions never fall along the queue, so
// each takes one byte: its distance from that of the first version in its group.
//
// Positions only grow, and a version keeps its position and its address. Pure; owned by OldVersions.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <memory>

#include "storage/mvcc/version.h"

namespace rallypoint::mvcc {

class VersionQueue {
 public:
  explicit VersionQueue(uint64_t first_position)
      : begin_(first_position), end_(first_position), first_chunk_(first_position / kChunkVersions) {}

  /// The queue has the positions [begin(), end()).
  [[nodiscard]] uint64_t begin() const { return begin_; }
  [[nodiscard]] uint64_t end() const { return end_; }
  [[nodiscard]] const Version& version(uint64_t position) const {
    return chunk(position).versions[position % kChunkVersions];
  }
  [[nodiscard]] uint32_t link(uint64_t position) const {
    return chunk(position).links[position % kChunkVersions];
  }

  /// `link` is a number of the caller's. `dead_at` must be at least that of the version before.
  void push(const Version& version, uint32_t link, int64_t dead_at);
  void pop();

  /// Requires that the queue is not empty.
  [[nodiscard]] int64_t first_dead_at() const { return groups_.front().dead_at + distance(begin_); }
  [[nodiscard]] bool has_dead(int64_t compacted) const {
    return begin_ != end_ && first_dead_at() <= compacted;
  }
  /// The position of the first version that is not dead, or end().
  [[nodiscard]] uint64_t end_of_dead(int64_t compacted) const;
  /// The sum of the row bytes of the dead versions.
  [[nodiscard]] int64_t dead_bytes(int64_t compacted) const;

 private:
  /// So many fill 8 KiB, which is a size class of the allocator.
  static constexpr size_t kChunkVersions = 282;
  /// It bounds the work of dead_bytes().
  static constexpr size_t kGroupVersionsMax = 256;

  struct Chunk {
    std::array<Version, kChunkVersions> versions;
    std::array<uint32_t, kChunkVersions> links;
    std::array<uint8_t, kChunkVersions> distances;
  };
  static_assert(sizeof(Chunk) <= 8192);
  /// It describes the group's first version, which may have been popped.
  struct Group {
    uint64_t position = 0;
    int64_t dead_at = 0;
    int64_t bytes_before = 0;  ///< of all versions that were pushed earlier
  };

  [[nodiscard]] const Chunk& chunk(uint64_t position) const {
    return *chunks_[position / kChunkVersions - first_chunk_];
  }
  [[nodiscard]] uint8_t distance(uint64_t position) const {
    return chunk(position).distances[position % kChunkVersions];
  }
  /// Requires has_dead().
  [[nodiscard]] std::deque<Group>::const_iterator last_group_with_dead(int64_t compacted) const;

  uint64_t begin_, end_;
  uint64_t first_chunk_;  ///< the number of chunks_.front()
  std::deque<std::unique_ptr<Chunk>> chunks_;
  std::deque<Group> groups_;  ///< Each has a version that is still in the queue.
  int64_t pushed_bytes_ = 0, popped_bytes_ = 0;
};

}  // namespace rallypoint::mvcc
