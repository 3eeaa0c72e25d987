// WriteQueue: the writes of clients that wait for room in the ProposalWindow. Users and connections get equal
// shares of that room (server/coordination/calls/fair_queue.h).
//
// A line keeps its order, and a write is refused only when its time is too short for a round trip. So a burst
// that the cluster can apply in time succeeds.
//
// But if writes of a line run out of time and its client goes on, the oldest write is always about to expire,
// and its answer would come too late. Such a line is overloaded, and serves its newest write first, as in the
// adaptive LIFO of "Fail at Scale" (Maurer, 2015). It takes writes for 30 ms, and refuses further
// ones until those are served. Otherwise they would hold all streams of the connection, and later calls would
// use up their time in the client while they wait for one.
//
// Owned by Proposals, single-threaded.
#pragma once

#include <cstdint>
#include <list>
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

  /// A line is overloaded when so many of its writes have run out of time, each within kLongWait of the last.
  static constexpr uint32_t kLineFailures = 8;
  /// Then it tries its order again. Callers that repeat a refused write at once would keep it overloaded.
  static constexpr Duration kLineOverloadMax = Duration::seconds(60);

  /// The cluster `is_advancing` if it has applied writes lately. Otherwise it has an outage, which is no
  /// overload.
  void push(PendingWrite write, bool is_advancing);
  /// Removes the write whose turn it is. Requires one.
  PendingWrite pop(Instant now);
  /// Ends the overload of lines. Call this in each tick.
  void forget_failures(Instant now, bool is_advancing);
  /// Removes a write that cannot be applied in time, if proposed writes take `delay`.
  std::optional<PendingWrite> take_refused(Instant now, Duration delay);
  /// Removes a write whose deadline has passed. It replaces take_refused() while the cluster applies nothing.
  std::optional<PendingWrite> take_expired(Instant now);
  /// Its client has cancelled the write. That is a failure only if its time can have run out.
  void note_cancel(const PendingWrite& write, Instant now);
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
    bool came_in_overload = false;
  };
  /// Of a line, until it has had none for kLongWait.
  struct Failures {
    uint32_t count = 0;
    Duration longest_timeout;
    Instant last;
    std::optional<Instant> overloaded_since;  ///< when the first write came in the overload
    std::optional<Instant> waits_since;       ///< since when such writes have waited without a break
  };

  /// The write has run out of time, here or in its client.
  void note_failure(const PendingWrite& write, Instant now);
  /// The failures that make this write one of an overloaded line, or null.
  Failures* find_overload(const PendingWrite& write);
  static void set_mark(const PendingWrite& write, const Failures& failures);
  /// For a write that has just entered an overloaded line. True if enough others wait.
  bool is_surplus(const PendingWrite& write, Failures& overload);
  WaitingCalls<Item>::Iterator choose(Instant now);
  WaitingCalls<Item>::Iterator choose_in(const std::list<uint64_t>& line);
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
