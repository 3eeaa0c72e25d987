// LeaseCoordinator: leases at cluster version 1, where only the leader knows when a lease ends. From version
// 2 on, server/coordination/lease_renewals.h replaces it.
//
// A question is a renewal or a request for the time left. A follower forwards it. The leader answers after a
// read index, which proves that it still led when the question arrived (etcd#13915).
//
//   follower:  kNew --> kForwarded ---> (kAwaitsApply) ---------------> reply
//   leader:    kNew --> kConfirming --> (kAwaitsCheckpointRemoval) ---> reply, or kAnswered for a follower
//
// When the leader changes, a member's own questions return to kNew and those of other members are dropped.
// The leader also proposes the expiry of leases and their checkpoints.
//
// Owned by Requests, single-threaded.
#pragma once

#include <cstdint>
#include <set>
#include <utility>
#include <vector>

#include "raft/base/cluster_id.h"
#include "server/coordination/calls/proposals.h"
#include "server/coordination/calls/replies.h"
#include "server/coordination/calls/waiting_calls.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class LeaseCoordinator {
 public:
  enum class Kind : uint8_t { kRenew, kTimeLeft, kTimeLeftAndKeys };
  struct Question {
    Call call;  ///< empty if a follower has forwarded the question
    int64_t lease = 0;
    Kind kind = Kind::kRenew;
    Instant deadline;
  };

  /// `session` is random per process.
  LeaseCoordinator(NodeId self, uint64_t session, const ClusterId& cluster_id, Proposals& proposals,
                   Replies& replies);

  /// Adds the question of a client of this member.
  void ask(const Question& question);
  void cancel(Call call);
  /// Fails the questions whose deadline has passed.
  void expire(Instant now, const RaftPosition& at);
  void leader_changed();
  /// Answers the questions that have waited for the entries up to `at`.
  void applied(bool leases_changed, const StateMachine& machine, const RaftPosition& at);
  /// Removes all questions, and returns those of this member's clients.
  std::vector<Question> take_all();
  [[nodiscard]] bool is_idle() const { return questions_.empty(); }

  // At a follower.
  /// Returns a pb::LeaseQuestions with the new questions and those unanswered for `retry_after`. Empty if
  /// there are none.
  Bytes take_questions_for_leader(Instant now, Duration retry_after);
  void on_answers(const Bytes& message, const StateMachine& machine, const RaftPosition& at);

  // At the leader.
  void on_questions(NodeId from, const Bytes& message);
  /// Returns the ids of the new questions, each of which needs a read index. Those of followers end at
  /// `deadline`.
  std::vector<uint64_t> start_confirming(Instant deadline);
  /// The read index of the question has been applied.
  void confirmed(uint64_t id, StateMachine& machine, Instant now, const RaftPosition& at);
  /// Returns one pb::LeaseAnswers for each follower that has answers.
  std::vector<std::pair<NodeId, Bytes>> take_answers(Index applied);
  /// Proposes the expiries and checkpoints that are due.
  void tick(StateMachine& machine, Instant now, Term term);

 private:
  enum class State : uint8_t {
    kNew,
    kForwarded,
    /// The leader has answered. The lease's keys come from this member's state, which must be as new.
    kAwaitsApply,
    kConfirming,
    /// The lease is renewed, but the next leader would still use the shorter time of its checkpoint.
    kAwaitsCheckpointRemoval,
    kAnswered,
  };
  struct OpenQuestion : Question {
    NodeId follower = {};  ///< zero for a client of this member
    uint64_t id_at_follower = 0;
    State state = State::kNew;
    Instant forwarded_at = {};  ///< in kForwarded
    int64_t ttl_s = 0;          ///< the answer, once it is known
    Index leader_applied = {};  ///< in kAwaitsApply
  };
  using Iterator = WaitingCalls<OpenQuestion>::Iterator;

  // Only these three change by_state_.
  void add(const OpenQuestion& question);
  void set_state(Iterator it, State state);
  OpenQuestion remove(Iterator it);

  /// Calls `visit` for the questions in this state, oldest first. It may change or remove the question that
  /// it gets.
  template <class Visit>
  void for_each_in(State state, Visit visit);
  /// Makes the question wait for the next leader. A follower sends its own questions again.
  void restart(Iterator it);
  void answer(Iterator it, int64_t ttl_s, const StateMachine& machine, const RaftPosition& at);
  /// Proposes the command until it is applied.
  void propose(const pb::Command& command);

  NodeId self_;
  ClusterId cluster_id_;
  Proposals& proposals_;
  Replies& replies_;
  /// Ids start at a random number, so that a late answer to an earlier process matches no question.
  WaitingCalls<OpenQuestion> questions_;
  std::set<std::pair<State, uint64_t>> by_state_;  ///< an index of questions_
  std::set<int64_t> removals_proposed_;            ///< leases whose checkpoint is being removed
  Instant overdue_checked_at_;
};

}  // namespace rallypoint::server
