#include "server/coordination/lease_coordinator.h"

#include <map>

#include "raft/base/server_bug.h"
#include "server/coordination/lease_answers.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

/// Limits the size of an entry. Further leases wait for the next tick.
constexpr size_t kLeasesPerCommand = 1000;
constexpr Duration kOverdueQuestionCheckInterval = Duration::millis(100);
constexpr Duration kLeaseExpiryRetryInterval = Duration::seconds(10);
constexpr Instant kNoLeaseDeadline{INT64_MAX};

void add_lease_checkpoint(pb::Command& command, Term term, int64_t lease, uint64_t grant,
                          int64_t remaining_s) {
  pb::LeaseCheckpoints& checkpoints = *command.mutable_lease_checkpoints();
  checkpoints.set_term(term.value());
  checkpoints.add_ids(lease);
  checkpoints.add_grants(grant);
  checkpoints.add_remaining_s(remaining_s);
}

}  // namespace

LeaseCoordinator::LeaseCoordinator(NodeId self, uint64_t session, const ClusterId& cluster_id,
                                   Proposals& proposals, Replies& replies)
    : self_(self),
      cluster_id_(cluster_id),
      proposals_(proposals),
      replies_(replies),
      questions_(RALLY_SERVER_BUG(kQuestionIdsRepeat) ? 1 : session >> 1) {}

void LeaseCoordinator::add(const OpenQuestion& question) {
  by_state_.emplace(question.state, questions_.add(question));
}

void LeaseCoordinator::set_state(Iterator it, State state) {
  by_state_.erase({std::exchange(it->second.state, state), it->first});
  by_state_.emplace(state, it->first);
}

LeaseCoordinator::OpenQuestion LeaseCoordinator::remove(Iterator it) {
  by_state_.erase({it->second.state, it->first});
  return questions_.take(it);
}

template <class Visit>
void LeaseCoordinator::for_each_in(State state, Visit visit) {
  for (auto it = by_state_.lower_bound({state, 0}); it != by_state_.end() && it->first == state;)
    visit(questions_.find((it++)->second));
}

void LeaseCoordinator::ask(const Question& question) {
  add({question});
}

void LeaseCoordinator::cancel(Call call) {
  for (auto it = questions_.find_call(call); it != questions_.end(); it = questions_.find_call(call))
    remove(it);
}

void LeaseCoordinator::expire(Instant now, const RaftPosition& at) {
  for (auto it = questions_.find_expired(now); it != questions_.end(); it = questions_.find_expired(now)) {
    const OpenQuestion question = remove(it);
    if (question.follower.is_zero())
      replies_.fail(question.call, Status::unavailable("etcdserver: request timed out"), at);
  }
}

void LeaseCoordinator::restart(Iterator it) {
  if (it->second.follower.is_zero()) return set_state(it, State::kNew);
  remove(it);
}

void LeaseCoordinator::leader_changed() {
  for (auto it = questions_.begin(); it != questions_.end();) restart(it++);
  removals_proposed_.clear();
}

std::vector<LeaseCoordinator::Question> LeaseCoordinator::take_all() {
  leader_changed();
  std::vector<Question> all;
  while (!questions_.empty()) all.push_back(remove(questions_.begin()));
  return all;
}

Bytes LeaseCoordinator::take_questions_for_leader(Instant now, Duration retry_after) {
  if (now - overdue_checked_at_ >= kOverdueQuestionCheckInterval) {
    overdue_checked_at_ = now;
    for_each_in(State::kForwarded, [&](Iterator it) {
      if (now >= it->second.forwarded_at + retry_after) restart(it);
    });
  }
  pb::LeaseQuestions message;
  for_each_in(State::kNew, [&](Iterator it) {
    set_state(it, State::kForwarded);
    it->second.forwarded_at = now;
    auto* question = message.add_questions();
    question->set_id(it->first);
    question->set_lease(it->second.lease);
    question->set_renew(it->second.kind == Kind::kRenew);
  });
  return message.questions_size() == 0 ? Bytes() : Bytes(message.SerializeAsString());
}

void LeaseCoordinator::on_answers(const Bytes& message, const StateMachine& machine, const RaftPosition& at) {
  pb::LeaseAnswers answers;
  if (!answers.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
  const Index leader_applied(answers.applied());
  for (const auto& received : answers.answers()) {
    const auto it = questions_.find(received.id());
    if (it == questions_.end() || !it->second.follower.is_zero()) continue;
    if (it->second.kind == Kind::kRenew || leader_applied <= at.applied) {
      answer(it, received.ttl_s(), machine, at);
    } else if (it->second.state != State::kAwaitsApply) {
      it->second.ttl_s = received.ttl_s();
      it->second.leader_applied = leader_applied;
      set_state(it, State::kAwaitsApply);
    }
  }
}

void LeaseCoordinator::on_questions(NodeId from, const Bytes& message) {
  pb::LeaseQuestions received;
  if (from.is_zero() || !received.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
  for (const auto& question : received.questions()) {
    const Kind kind = question.renew() ? Kind::kRenew : Kind::kTimeLeft;
    add({{Call(), question.lease(), kind, kNoLeaseDeadline}, from, question.id()});
  }
}

std::vector<uint64_t> LeaseCoordinator::start_confirming(Instant deadline) {
  std::vector<uint64_t> ids;
  for_each_in(State::kNew, [&](Iterator it) {
    set_state(it, State::kConfirming);
    if (!it->second.follower.is_zero()) questions_.set_deadline(it, deadline);
    ids.push_back(it->first);
  });
  return ids;
}

void LeaseCoordinator::confirmed(uint64_t id, StateMachine& machine, Instant now, const RaftPosition& at) {
  const auto it = questions_.find(id);
  if (it == questions_.end() || it->second.state != State::kConfirming) return;
  lease::Lessor& lessor = machine.v3().lessor();
  if (!lessor.is_promoted()) return restart(it);  // this member no longer leads
  const int64_t lease = it->second.lease;
  if (it->second.kind != Kind::kRenew)
    return answer(it, lessor.time_left_s(lease, now).value_or(-1), machine, at);
  const auto renewed = lessor.renew(lease, now);
  if (!renewed) return answer(it, 0, machine, at);
  if (!renewed->had_checkpoint) return answer(it, renewed->ttl_s, machine, at);
  if (removals_proposed_.insert(lease).second) {
    pb::Command command;
    add_lease_checkpoint(command, at.term, lease, renewed->grant, 0);
    propose(command);
  }
  it->second.ttl_s = renewed->ttl_s;
  set_state(it, State::kAwaitsCheckpointRemoval);
}

void LeaseCoordinator::applied(bool leases_changed, const StateMachine& machine, const RaftPosition& at) {
  // The leader answers in order, so the search ends at the first question that must wait.
  for (auto next = by_state_.lower_bound({State::kAwaitsApply, 0});
       next != by_state_.end() && next->first == State::kAwaitsApply;) {
    const auto it = questions_.find((next++)->second);
    if (at.applied < it->second.leader_applied) break;
    answer(it, it->second.ttl_s, machine, at);
  }
  // A former leader's lessor has forgotten the removals. Its questions wait for leader_changed().
  const lease::Lessor& lessor = machine.v3().lessor();
  if (!leases_changed || !lessor.is_promoted()) return;
  std::erase_if(removals_proposed_, [&](int64_t lease) { return !lessor.awaits_removal(lease); });
  for_each_in(State::kAwaitsCheckpointRemoval, [&](Iterator it) {
    const int64_t lease = it->second.lease;
    if (!lessor.awaits_removal(lease)) answer(it, lessor.find(lease) ? it->second.ttl_s : 0, machine, at);
  });
}

void LeaseCoordinator::answer(Iterator it, int64_t ttl_s, const StateMachine& machine,
                              const RaftPosition& at) {
  if (!it->second.follower.is_zero()) {
    it->second.ttl_s = ttl_s;
    return set_state(it, State::kAnswered);
  }
  const OpenQuestion question = remove(it);
  const mvcc::HeaderInfo header{cluster_id_, self_.value(), at.term.value()};
  if (question.kind == Kind::kRenew)
    return replies_.add(question.call, keep_alive_answer(machine, header, question.lease, ttl_s));
  const bool with_keys = question.kind == Kind::kTimeLeftAndKeys;
  replies_.add(question.call, time_to_live_answer(machine, header, question.lease, ttl_s, with_keys));
}

std::vector<std::pair<NodeId, Bytes>> LeaseCoordinator::take_answers(Index applied) {
  std::map<NodeId, pb::LeaseAnswers> by_follower;
  for_each_in(State::kAnswered, [&](Iterator it) {
    const OpenQuestion question = remove(it);
    auto* added = by_follower[question.follower].add_answers();
    added->set_id(question.id_at_follower);
    added->set_ttl_s(question.ttl_s);
  });
  std::vector<std::pair<NodeId, Bytes>> messages;
  for (auto& [follower, answers] : by_follower) {
    answers.set_applied(applied.value());
    messages.emplace_back(follower, Bytes(answers.SerializeAsString()));
  }
  return messages;
}

void LeaseCoordinator::tick(StateMachine& machine, Instant now, Term term) {
  lease::Lessor& lessor = machine.v3().lessor();
  if (const auto next = lessor.next_event(); !next || now < *next) return;
  if (const auto due = lessor.take_due(now, kLeasesPerCommand, kLeaseExpiryRetryInterval); !due.empty()) {
    pb::Command command;
    command.mutable_lease_expiry()->set_term(term.value());
    for (const auto& [id, grant] : due) {
      command.mutable_lease_expiry()->add_ids(id);
      command.mutable_lease_expiry()->add_grants(grant);
    }
    propose(command);
  }
  if (const auto checkpoints = lessor.take_checkpoints(now, kLeasesPerCommand); !checkpoints.empty()) {
    pb::Command command;
    for (const auto& checkpoint : checkpoints)
      add_lease_checkpoint(command, term, checkpoint.id, checkpoint.grant, checkpoint.remaining_s);
    if (RALLY_SERVER_BUG(kCheckpointsComeLate)) return propose(command);
    // A second proposal could be applied after a renewal has removed the checkpoint.
    proposals_.add_once(command.SerializeAsString());
  }
}

void LeaseCoordinator::propose(const pb::Command& command) {
  proposals_.add({}, Proposals::Kind::kInternal, command.SerializeAsString(), kNoLeaseDeadline);
}

}  // namespace rallypoint::server
