// WriteQueue: the writes of clients that wait for room in the ProposalWindow. Users and connections get equal
// shares of that room (server/coordination/calls/fair_queue.h).
//
// A line keeps its order. A write is refused only when its time is too short for a round trip, so a burst
// that the cluster can apply in time succeeds. But a line that goes on sending while its writes fail is a
// flood. It is kept short, and its surplus is refused at once. Otherwise its calls would use up their time in
// the client, where they wait for a free stream, and none would be answered in time.
//
// Owned by Proposals, single-threaded.
#pragma once

#include <cstdint>
#include <map>
#include <optional>

#include "server/coordination/calls/fair_queue.h"
#include "server/coordination/calls/pending_write.h"
#include "server/coordination/calls/waiting_calls.h"

namespace rallypoint::server {

class WriteQueue {
 public:
  /// The member is overloaded if it refuses a write, or if one has waited this long.
  static constexpr Duration kLongWait = Duration::seconds(1);
  /// An overload ends after this time without either.
  static constexpr Duration kOverloadLasts = Duration::seconds(5);

  /// A line floods the member when so many of its writes have run out of time, and it sends another.
  static constexpr uint32_t kFloodFailures = 8;
  /// Then it gets another chance. Callers that repeat a refused write at once would never end their flood.
  static constexpr Duration kFloodLastsMax = Duration::seconds(60);

  /// True if the write, which needs no command yet, must be refused as part of a flood. Such a line holds
  /// only the writes of one round trip, which takes `delay`.
  bool refuse_at_once(const PendingWrite& write, Duration delay);
  void push(PendingWrite write);
  /// Removes the write whose turn it is. Requires one.
  PendingWrite pop(Instant now);
  /// Call this in each tick.
  void forget_failures(Instant now);
  /// Removes a write that cannot be applied in time, if proposed writes take `delay`.
  std::optional<PendingWrite> take_refused(Instant now, Duration delay);
  /// Removes a write whose deadline has passed. It replaces take_refused() while the cluster applies nothing.
  std::optional<PendingWrite> take_expired(Instant now);
  /// Returns true if it has removed a write of this call and kind.
  bool withdraw(const Call& call, PendingWrite::Kind kind, Instant now);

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
  /// Of a line, until it has had none for kLongWait.
  struct Failures {
    uint32_t count = 0;
    Duration longest_timeout;
    Instant last;
    Instant marked;  ///< when its FloodMark was last set
    std::optional<Instant> floods_since;

    /// Writes with much more time may be a burst that will succeed.
    [[nodiscard]] bool concern(const PendingWrite& write) const;
  };

  void clear_mark(const Sender& sender);
  void note_failure(const PendingWrite& write, Instant now);
  WaitingCalls<Item>::Iterator choose(Instant now);
  PendingWrite remove(WaitingCalls<Item>::Iterator it);
  void note_overload(Instant now);
  [[nodiscard]] bool is_overloaded(Instant now) const;

  WaitingCalls<Item> writes_;
  FairQueue<uint64_t> lines_;  ///< of the numbers in writes_
  std::map<Sender, Failures> failures_;
  uint64_t last_cost_ = 0;      ///< of the last write that went in its turn
  uint64_t owed_to_lines_ = 0;  ///< before another one may go out of turn
  OverloadView overload_;
  Instant next_look_;  ///< for the busiest client
};

}  // namespace rallypoint::server
