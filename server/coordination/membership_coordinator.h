// MembershipCoordinator handles both sides of a membership change. Every member sends its clients' requests
// to the leader (server/coordination/member_requests.h). The leader checks each request
// (server/coordination/cluster_info.h), passes it to Raft, and sends the result back.
//
// Owned by the node loop, single-threaded; it knows neither sockets nor threads.
#pragma once

#include <map>
#include <utility>
#include <vector>

#include "raft/core.h"
#include "server/coordination/member_requests.h"
#include "server/coordination/size_keeper.h"

namespace rallypoint::server {

class StateMachine;

class MembershipCoordinator {
 public:
  MembershipCoordinator(NodeId self, Duration election_timeout)
      : self_(self), requests_(self), size_keeper_(self, election_timeout) {}

  // At every member.
  MemberRequests& requests() { return requests_; }
  SizeKeeper& size_keeper() { return size_keeper_; }
  /// Returns the requests to send to the leader now. The leader passes its own to ask().
  std::vector<pb::MemberChange> take_due(Instant now) { return requests_.take_due(now); }
  /// Handles an answer of the leader. `known` is the present leader and term.
  void on_answer(NodeId from, const Bytes& frame, const raft::SoftState& known, Instant now);

  // At the leader.
  /// Returns nothing if the request is malformed or names another sender.
  [[nodiscard]] static std::optional<pb::MemberChange> decode(NodeId from, const Bytes& frame);
  /// Returns the event for Raft, or nothing if the request is already answered. `core` must be the leader.
  [[nodiscard]] std::optional<raft::Event> ask(const pb::MemberChange& change, const raft::Core& core,
                                               const StateMachine& machine, bool has_applied_own_term);
  /// Handles Raft's result for an event of ask().
  void decided(const raft::MembershipResult& result);
  /// Returns the answers for other members, and passes this member's own to requests().
  std::vector<std::pair<NodeId, Bytes>> take_answers(Instant now);

 private:
  void answer(const pb::ChangeId& to, const Status& status, bool should_retry);

  NodeId self_;
  MemberRequests requests_;
  SizeKeeper size_keeper_;
  Term asked_in_;  ///< the term of the last ask()
  uint64_t next_tag_ = 1;
  std::map<uint64_t, pb::ChangeId> in_progress_;  ///< by Raft's tag
  /// The sequence of the last request to remove this leader, for which it has tried to transfer leadership.
  uint64_t transfer_tried_for_ = 0;
  std::vector<pb::MemberChangeAnswer> answers_;
};

}  // namespace rallypoint::server
