// Proposals: the writes of this node's clients, from the moment they are taken until they have been applied
// here. They are proposed, proposed again when the log lacks them or the leader changes, and applied once
// however often that happens (server/state/sessions.h).
//
// A client's write is proposed when the ProposalWindow has room, and waits in the WriteQueue until then.
// Renewals, urgent writes and the member's own commands do not wait.
//
// Owned by the node loop, single-threaded. Knows neither Raft nor what a write means.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <limits>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "server/common/protocol/api.h"
#include "server/coordination/calls/waiting_calls.h"
#include "server/coordination/calls/write_queue.h"

namespace rallypoint::server {

class Proposals {
 public:
  using Kind = PendingWrite::Kind;
  /// The urgent writes of a connection wait like others while so much of them is under way.
  static constexpr uint64_t kUrgentCostMax = 64 << 10;

  explicit Proposals(NodeId self) : self_(self) {}

  /// Called once per process, when the registration has been applied: from now on writes can be proposed.
  void set_incarnation(uint64_t incarnation) { incarnation_ = incarnation; }
  [[nodiscard]] uint64_t incarnation() const { return incarnation_; }

  /// Sets the time at which writes are added and end.
  void set_time(Instant now) { now_ = now; }
  /// How long the writes of clients took until they were applied or timed out.
  [[nodiscard]] const Histogram::Picture& durations() const { return durations_; }

  /// `body`: an encoded pb::Command that has its body and no origin.
  void add(Call call, Kind kind, std::string body, Instant deadline, WriteTraits traits = {});
  /// For what is true only now, and would do harm behind what is proposed later: it is proposed once. If the
  /// leader does not take it, it is lost. Nobody waits for it.
  void add_once(std::string body);

  /// Commands to hand to the leader now. Empty before the registration.
  std::vector<Bytes> take(Instant now);
  /// True if commands were added since the last take().
  [[nodiscard]] bool has_new() const { return propose_from_ < writes_.next_number() || can_release(); }
  /// True if an earlier take() has left writes in the queue, for which there is room now.
  [[nodiscard]] bool can_release() const {
    return propose_from_ > 1 && !queue_.is_empty() && window_.has_room();
  }
  /// Proposes everything outstanding again (the leader changed).
  void again();
  /// Proposes again what is not in the leader's log `retry_after` after its proposal. What `is_logged` finds
  /// there waits for again().
  void retry(Instant now, Duration retry_after, const std::function<bool(uint64_t sequence)>& is_logged);

  struct Waiter {
    Call call;
    Kind kind = Kind::kInternal;
    bool is_retried = false;  ///< see WriteTraits
  };
  /// Call this for each entry, and then finish() for its writes.
  void on_entry_applied(size_t bytes, size_t commands, Instant cluster_time) {
    window_.on_entry_applied(proposal_cost(bytes, commands), cluster_time);
  }
  /// It was applied; whom to tell. nullopt: not ours any more.
  std::optional<Waiter> finish(uint64_t sequence);
  /// Ends the writes that have waited for others until their time is too short. Call this before expire().
  void refuse_late(Instant now, const std::function<void(const Waiter&)>& refused);
  /// Ends those whose deadline has passed; cheap when there are none. `proposed` = it may still be executed.
  /// True: it goes on until it is applied, since something follows from it.
  void expire(Instant now, const std::function<bool(const Waiter&, bool proposed)>& late);
  /// Ends those for which `is_applied` says so: applied by way of a snapshot, so that the answer is lost.
  void finish_if(const std::function<bool(uint64_t sequence)>& is_applied,
                 const std::function<void(const Waiter&)>& ended);

  /// Drops the call's write if it waits in the queue, so that it cannot follow a later write of its client.
  /// Returns true then.
  bool withdraw(const Call& call, Kind kind);
  /// The same for any write that no leader has been given, as while there is none.
  bool withdraw_unproposed(const Call& call, Kind kind);
  /// True if the call has a write of this kind that has passed the queue.
  [[nodiscard]] bool has(const Call& call, Kind kind) {
    const auto it = writes_.find_call(call);
    return it != writes_.end() && it->second.kind == kind;
  }
  /// Empty if nobody waits for this write.
  [[nodiscard]] Call call_of(uint64_t sequence) {
    const auto it = writes_.find(sequence);
    return it != writes_.end() ? it->second.call : Call();
  }
  [[nodiscard]] size_t waiting() const { return writes_.size() + queue_.size(); }
  [[nodiscard]] OverloadView overload() const { return queue_.view(now_); }

 private:
  using Write = PendingWrite;
  static constexpr Instant kNever{std::numeric_limits<int64_t>::max()};
  /// Returns false if the write must wait like any other.
  bool count_as_urgent(const Write& write);
  void release(Write write, bool uses_reserve);
  void release_queued(Instant now);
  Waiter end(const Write& write);

  NodeId self_;
  uint64_t incarnation_ = 0;
  Instant now_;
  Histogram::Picture durations_;
  WaitingCalls<Write> writes_;  ///< by sequence; the first one is the low water
  uint64_t propose_from_ = 1;   ///< the present leader has not been given the writes from this sequence on
  std::vector<uint64_t> lost_;  ///< earlier ones that it must be given again
  WriteQueue queue_;  ///< Its writes have no sequence yet, so they leave no gaps in the duplicate filter.
  ProposalWindow window_;
  Instant released_at_;
  std::map<Account, uint64_t> urgent_costs_;
  std::deque<std::pair<Instant, uint64_t>>
      to_check_;  ///< when which sequence was proposed, until retry() has looked for it
};

}  // namespace rallypoint::server
