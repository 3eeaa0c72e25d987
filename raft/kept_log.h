// KeptLog: the committed entries before the log in memory that the driver can still read from its disk.
// Only their terms and sizes are here. A leader keeps them for followers that lack them, and a restart
// forgets them.
//
//        base              last() = the base of Log
//   ------|-----------------|----------------
//   gone  | only on the disk | in memory
#pragma once

#include <cstdint>
#include <deque>

#include "raft/types.h"

namespace rallypoint::raft {

class KeptLog {
 public:
  /// Sizes are known in steps of `run_bytes`.
  explicit KeptLog(uint64_t run_bytes) : run_bytes_(run_bytes) {}

  [[nodiscard]] EntryId base() const { return base_; }
  [[nodiscard]] EntryId last() const { return runs_.empty() ? base_ : runs_.back().last; }
  [[nodiscard]] bool empty() const { return runs_.empty(); }
  /// Requires base().index <= index <= last().index.
  [[nodiscard]] Term term_at(Index index) const;
  /// Like Log::last_not_after().
  [[nodiscard]] EntryId last_not_after(Index index, Term term) const;
  /// The size of the entries after `index`. It may be too high by one step.
  [[nodiscard]] uint64_t bytes_after(Index index) const;

  /// Requires entry.index == last().index + 1.
  void add(const Entry& entry);
  /// Requires index <= last().index.
  void forget_to(Index index);
  void reset(EntryId base);

 private:
  /// Consecutive entries of one term.
  struct Run {
    EntryId last;
    uint64_t bytes_before = 0;  ///< of all entries that were ever added
  };
  [[nodiscard]] std::deque<Run>::const_iterator run_of(Index index) const;

  uint64_t run_bytes_;
  EntryId base_;
  std::deque<Run> runs_;
  uint64_t added_bytes_ = 0;
};

}  // namespace rallypoint::raft
