// WriteQueue: the writes of clients that wait for room in the ProposalWindow. Users and connections get equal
// shares of that room (server/calls/fair_queue.h).
//
// A write is refused only when its time is too short for a round trip, so a burst that the cluster can apply
// in time succeeds. A line keeps its order until one of its writes is refused. For each refused write, the
// newest of its line goes first. Otherwise all writes of a flood would wait for their whole time, and so
// would those that follow its end.
//
// Owned by Proposals, single-threaded.
#pragma once

#include <cstdint>
#include <map>
#include <optional>

#include "server/calls/fair_queue.h"
#include "server/calls/pending_write.h"
#include "server/calls/waiting_calls.h"

namespace rallypoint::server {

class WriteQueue {
 public:
  /// The member is overloaded if it refuses a write, or if one has waited this long.
  static constexpr Duration kLongWait = Duration::seconds(1);
  /// An overload ends after this time without either.
  static constexpr Duration kOverloadLasts = Duration::seconds(5);

  void push(PendingWrite write);
  /// Removes the write whose turn it is. Requires one.
  PendingWrite pop(Instant now);
  /// Removes a write that cannot be applied in time, if proposed writes take `delay`.
  std::optional<PendingWrite> take_refused(Instant now, Duration delay);
  /// Removes a write whose deadline has passed. It replaces take_refused() while the cluster applies nothing.
  std::optional<PendingWrite> take_expired(Instant now);
  /// Returns true if it has removed a write of this call and kind.
  bool withdraw(const Call& call, PendingWrite::Kind kind);

  [[nodiscard]] bool is_empty() const { return writes_.empty(); }
  [[nodiscard]] size_t size() const { return writes_.size(); }
  /// True if writes of the same user or line wait.
  [[nodiscard]] bool has_others_like(const PendingWrite& write) const;
  [[nodiscard]] OverloadView view(Instant now) const;

 private:
  struct Item {
    Call call;
    Instant deadline;  ///< A little before that of the write, because round trips vary.
    PendingWrite write;
    FairQueue<uint64_t>::Position position;
  };
  WaitingCalls<Item>::Iterator choose(Instant now);
  PendingWrite remove(WaitingCalls<Item>::Iterator it);
  void note_overload(Instant now);
  [[nodiscard]] bool is_overloaded(Instant now) const;

  WaitingCalls<Item> writes_;
  FairQueue<uint64_t> lines_;              ///< of the numbers in writes_
  std::map<Sender, size_t> newest_first_;  ///< for how many turns of each line
  uint64_t last_cost_ = 0;                 ///< of the last write that went in its turn
  uint64_t owed_to_lines_ = 0;             ///< before another one may go out of turn
  OverloadView overload_;
  Instant next_look_;  ///< for the busiest client
};

}  // namespace rallypoint::server
