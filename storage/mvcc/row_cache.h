// RowCache keeps rows of the keyspace in memory, among them all that the engine does not hold yet.
//
//   written --> [short queue] -- was read ---> [long queue] <-- read from the engine
//                             <-- superseded --
//
// Both queues drop their oldest row, unless it was read since it came in. So only reads make the cache large,
// and a stream of writes neither takes new memory nor pushes out what clients read. A superseded row is
// needed only for a moment, by watchers, so it leaves the long queue to the newest versions.
//
// Each Version keeps the place of its row, so a lookup is an array access. Pure; owned by the keyspace.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <memory>
#include <utility>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/prefetch.h"
#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

class RowCache {
 public:
  /// The value is also the place of the queue's head, which holds no row.
  enum Queue : uint8_t { kWritten = 0, kRead = 1 };

  explicit RowCache(size_t bytes_max) {
    bytes_max_[kWritten] = std::min(bytes_max / 2, kWrittenBytesMax);
    bytes_max_[kRead] = bytes_max - bytes_max_[kWritten];
    for (const Queue queue : {kWritten, kRead}) at(allocate()) = {.older = queue, .newer = queue};
  }

  /// Returns the row's place. Another row gets that place when this one is dropped.
  uint32_t add(Queue queue, const Revision& revision, Bytes row) {
    const uint32_t place = allocate();
    at(place) = {revision, std::move(row)};
    link(place, queue);
    shrink();
    return place;
  }
  /// Null if the row was dropped. Valid until the cache changes.
  [[nodiscard]] const Bytes* find(const Revision& revision, uint32_t place) {
    Entry& entry = at(place);
    if (entry.revision != revision) return nullptr;
    entry.was_read = true;
    return &entry.row;
  }
  /// The same, but it does not count as a read.
  [[nodiscard]] const Bytes* peek(const Revision& revision, uint32_t place) { return has(revision, place) ? &at(place).row : nullptr; }
  [[nodiscard]] bool has(const Revision& revision, uint32_t place) { return at(place).revision == revision; }
  void prefetch(uint32_t place) { prefetch_memory(&at(place)); }
  /// The row's key has a newer version now.
  void supersede(const Revision& revision, uint32_t place) {
    if (!has(revision, place)) return;
    at(place).was_read = false;
    if (at(place).queue == kWritten) return;
    unlink(place);
    link(place, kWritten);
  }
  /// Drops a row that nobody can read any more.
  void remove(const Revision& revision, uint32_t place) {
    if (has(revision, place)) drop(place);
  }
  /// Rows up to this main revision are in the engine and may be dropped.
  void written(int64_t main) {
    written_ = main;
    shrink();
  }
  [[nodiscard]] int64_t written() const { return written_; }
  [[nodiscard]] size_t bytes() const { return bytes_[kWritten] + bytes_[kRead]; }

 private:
  static constexpr size_t kWrittenBytesMax = size_t{32} << 20;
  static constexpr uint32_t kChunkEntries = 256;
  struct alignas(64) Entry {
    Revision revision;
    Bytes row;
    uint32_t older = 0, newer = 0;  ///< Each queue is a ring through its head.
    Queue queue = kWritten;
    bool was_read = false;

    /// The allocator rounds sizes up by an eighth on average.
    [[nodiscard]] size_t bytes() const { return row.size() + row.size() / 8 + 2 * sizeof(Entry); }
  };

  Entry& at(uint32_t place) { return (*chunks_[place / kChunkEntries])[place % kChunkEntries]; }
  uint32_t allocate() {
    if (free_ != 0) return std::exchange(free_, at(free_).newer);
    if (places_ % kChunkEntries == 0) chunks_.push_back(std::make_unique<std::array<Entry, kChunkEntries>>());
    return places_++;
  }
  void link(uint32_t place, Queue queue) {
    Entry& entry = at(place);
    entry.queue = queue;
    entry.newer = queue;
    entry.older = std::exchange(at(queue).older, place);
    at(entry.older).newer = place;
    bytes_[queue] += entry.bytes();
  }
  void unlink(uint32_t place) {
    const Entry& entry = at(place);
    at(entry.older).newer = entry.newer;
    at(entry.newer).older = entry.older;
    bytes_[entry.queue] -= entry.bytes();
  }
  void drop(uint32_t place) {
    unlink(place);
    at(place) = {.newer = std::exchange(free_, place)};
  }
  void shrink() {
    // Without a bound, one call could walk over millions of rows that were all read.
    int chances = 64;
    for (const Queue queue : {kWritten, kRead}) {
      while (bytes_[queue] > bytes_max_[queue]) {
        const uint32_t oldest = at(queue).newer;
        if (at(oldest).revision.main > written_) break;
        if (std::exchange(at(oldest).was_read, false) && (queue == kWritten || chances-- > 0)) {
          unlink(oldest);
          link(oldest, kRead);
        } else {
          drop(oldest);
        }
      }
    }
  }

  std::array<size_t, 2> bytes_ = {}, bytes_max_ = {};
  int64_t written_ = INT64_MAX;
  /// One array would block the event loop whenever it grows.
  std::vector<std::unique_ptr<std::array<Entry, kChunkEntries>>> chunks_;
  uint32_t places_ = 0;
  uint32_t free_ = 0;  ///< The unused places are a list through `newer`, which ends with 0.
};

}  // namespace rallypoint::mvcc
