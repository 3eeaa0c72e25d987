// LogCompactor: decides when the start of the Raft log is discarded, and how much of it.
//
// The engine has no write-ahead log of its own, so an entry may go only after the engine has flushed its
// effects. A compaction therefore takes two steps: one starts a flush in the background, and the next
// discards entries up to what is durable by then.
//
// A leader keeps discarded entries on its disk for followers that lack them (raft/kept_log.h).
//
// Owned by the node loop, single-threaded.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>

#include "server/node/replica.h"

namespace rallypoint::server {

class LogCompactor {
 public:
  explicit LogCompactor(Replica& replica);

  void on_applied(const raft::Entry& entry) {
    sizes_.push_back({entry.index, entry.payload.size() + kEntryOverheadBytes});
    bytes_ += sizes_.back().bytes;
  }
  void on_snapshot_installed(Index index);
  /// Has the log compacted at least up to `index`, however short it is.
  void discard_soon(Index index) { required_ = std::max(required_, index); }
  /// The same for entries that an older release cannot read.
  void discard_for_downgrade(Index index) {
    unreadable_ = std::max(unreadable_, index);
    discard_soon(index);
  }
  /// Whether the disk has room for kept entries. Only Raft drops them, so it knows which followers need a
  /// snapshot.
  void set_may_keep(bool may_keep);
  /// Called once a second. If the disk stays `exhausted`, no applied entry is kept, because no further write
  /// would make a compaction due.
  void step(bool is_disk_exhausted);
  /// Called ten times a second. Large writes fill the log within a second, and make the engine flush by
  /// itself.
  void limit_memory();

  /// True while a downgrade waits for the removal of entries that the older release cannot read.
  [[nodiscard]] bool delays_downgrade() const;

 private:
  /// The approximate memory of an entry besides its payload.
  static constexpr size_t kEntryOverheadBytes = 96;
  struct EntrySize {
    Index index;
    size_t bytes;
  };

  void discard_flushed();
  void compact_to(Index index);
  [[nodiscard]] bool is_due() const;
  /// The last entry that need not be kept for followers that lag.
  [[nodiscard]] Index last_unneeded() const;

  Replica& replica_;
  Index compacted_;  ///< the last entry that was discarded
  Index required_;
  Index unreadable_;             ///< at most required_
  std::deque<EntrySize> sizes_;  ///< of the applied entries after compacted_
  uint64_t bytes_ = 0;           ///< the sum of sizes_
  bool flush_started_ = false;
  unsigned exhausted_steps_ = 0;  ///< in a row
  bool may_keep_ = true;
};

}  // namespace rallypoint::server
