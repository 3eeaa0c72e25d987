// LeaseRenewals: the renewals that clients ask this member for, from cluster version 2 on. A renewal stands
// in the log, so that every later leader keeps what the client was told. To keep the log small
//   - renewals wait for each other for up to kTogether and share one command, so there are at most a hundred
//     entries a second, however many leases there are;
//   - a lease that was renewed through this member a moment ago needs no entry: a lease ends a little later
//     than its client is told (Lessor::spare). Such a renewal is confirmed like a linearizable read.
// What counts is when the member asked for the earlier renewal: the entry's time is later than that, whatever
// the clocks say.
//
// Until version 2 renewals go to the leader (server/coordination/lease_coordinator.h). Owned by the node
// loop, single-threaded.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <unordered_map>
#include <vector>

#include "raft/base/cluster_id.h"
#include "raft/base/keyed_hash.h"
#include "server/coordination/calls/proposals.h"
#include "server/coordination/calls/replies.h"
#include "server/coordination/calls/waiting_calls.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class LeaseRenewals {
 public:
  static constexpr Duration kTogether = Duration::millis(10);
  static constexpr size_t kFull = 32;  ///< so many wait for no more

  LeaseRenewals(NodeId self, const ClusterId& cluster_id, Proposals& proposals, Replies& replies)
      : self_(self), cluster_id_(cluster_id), proposals_(proposals), replies_(replies) {}

  /// False: no such lease is known here, or it was renewed a moment ago. Then this member's state is to be
  /// confirmed, and if it is still so, answer() has the answer.
  [[nodiscard]] bool needs_entry(int64_t lease, const StateMachine& machine, Instant now) const;
  void answer(Call call, int64_t lease, const StateMachine& machine, const RaftPosition& at);
  /// The renewal goes through the log.
  void ask(Call call, int64_t lease, Instant deadline);
  void cancel(Call call);
  /// Proposes what has waited for long enough.
  void tick(Instant now);
  [[nodiscard]] bool is_idle() const { return proposed_below_ == renewals_.next_number(); }

  /// The command with this number (Call::token) was applied, or can't be any more in time.
  void applied(uint64_t number, const StateMachine& machine, const RaftPosition& at);
  void failed(uint64_t number, const RaftPosition& at);

 private:
  struct Renewal {
    Call call;
    int64_t lease = 0;
    Instant deadline;
  };
  struct Batch {
    uint64_t first = 0, end = 0;  ///< numbers in renewals_
    Instant asked;
  };
  /// Removes the renewals of the batch that were not cancelled, and returns them.
  std::vector<Renewal> take(const Batch& batch);

  NodeId self_;
  ClusterId cluster_id_;
  Proposals& proposals_;
  Replies& replies_;
  WaitingCalls<Renewal> renewals_;
  uint64_t proposed_below_ = 1;         ///< renewals with lower numbers are in a batch
  std::map<uint64_t, Batch> proposed_;  ///< by number
  uint64_t next_number_ = 1;
  Instant proposed_at_;
  std::unordered_map<int64_t, Instant, KeyedHash>
      renewed_;  ///< when this member asked for it; what is too old to cover anything goes soon
  std::deque<std::pair<int64_t, Instant>> renewed_in_order_;  ///< for removing them a few at a time
};

}  // namespace rallypoint::server
