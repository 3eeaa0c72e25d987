#include "server/coordination/lease_coordinator.h"

#include <algorithm>

#include "raft/base/server_bug.h"
#include "server/coordination/lease_answers.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {
constexpr size_t kPerProposal = 1000;  // leases in one command: etcd's pace of expiry, and a bound on the entry
constexpr Duration kCheckLostEvery = Duration::millis(100);
constexpr Duration kHandOutAgain = Duration::seconds(10);
constexpr Duration kForGood = Duration::seconds(1'000'000'000);  // the leader's own proposals end when they are applied
}  // namespace

LeaseCoordinator::LeaseCoordinator(NodeId self, uint64_t session, uint64_t cluster_id, Proposals& proposals, Replies& replies)
    : self_(self), cluster_id_(cluster_id), proposals_(proposals), replies_(replies), asked_(RALLY_SERVER_BUG(kQuestionIdsRepeat) ? 1 : session >> 1) {}

void LeaseCoordinator::ask(Call call, int64_t lease, What what, Instant deadline) {
  asked_.add({call, lease, what, deadline, {}, false});
}

void LeaseCoordinator::cancel(Call call) { asked_.cancel(call); }

std::vector<LeaseCoordinator::Asked> LeaseCoordinator::take_all() {
  std::vector<Asked> all;
  while (!asked_.empty()) all.push_back(asked_.take(asked_.begin()));
  leader_changed();
  return all;
}

Bytes LeaseCoordinator::take_forward(Instant now, Duration retry_after) {
  if (now - checked_at_ >= kCheckLostEvery) checked_at_ = now, new_from_ = 0;
  pb::LeaseQuestions message;
  for (auto it = asked_.lower_bound(std::exchange(new_from_, asked_.next_number())); it != asked_.end(); ++it) {
    auto& [id, asked] = *it;
    if (asked.sent.us != 0 && now < asked.sent + retry_after) continue;
    asked.sent = now;
    asked.pending = false;
    auto* question = message.add_questions();
    question->set_id(id);
    question->set_lease(asked.lease);
    question->set_renew(asked.what == What::kRenew);
  }
  return message.questions_size() == 0 ? Bytes() : Bytes(message.SerializeAsString());
}

std::vector<LeaseCoordinator::Pending> LeaseCoordinator::take_pending() {
  std::vector<Pending> pending = std::exchange(from_others_, {});
  for (auto it = asked_.lower_bound(std::exchange(new_from_, asked_.next_number())); it != asked_.end(); ++it) {
    if (it->second.pending) continue;
    it->second.pending = true;
    pending.push_back({NodeId(), it->first, it->second.lease, it->second.what == What::kRenew});
  }
  return pending;
}

void LeaseCoordinator::leader_changed() {
  new_from_ = 0;
  for (auto& [id, asked] : asked_) {
    asked.sent = Instant();
    asked.pending = false;
  }
  from_others_.clear();
  early_.clear();
  held_.clear();
  answers_.clear();
}

void LeaseCoordinator::on_questions(NodeId from, const Bytes& message) {
  pb::LeaseQuestions questions;
  if (!questions.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
  for (const auto& question : questions.questions()) from_others_.push_back({from, question.id(), question.lease(), question.renew()});
}

void LeaseCoordinator::on_answers(const Bytes& message, const StateMachine& machine, const RaftPosition& at) {
  pb::LeaseAnswers answers;
  if (!answers.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
  const Index applied(answers.applied());
  for (const auto& answer : answers.answers()) {
    const auto asked = asked_.find(answer.id());
    if (asked == asked_.end()) continue;
    if (asked->second.what != What::kRenew && at.applied < applied) early_.push_back({answer.id(), answer.ttl_s(), applied});
    else finish(answer.id(), answer.ttl_s(), machine, at);
  }
}

void LeaseCoordinator::confirmed(const Pending& pending, StateMachine& machine, Instant now, const RaftPosition& at) {
  lease::Lessor& lessor = machine.v3().lessor();
  if (!lessor.is_promoted()) {  // not the leader any more: whoever asked asks the next one
    if (auto it = asked_.find(pending.id); pending.from.is_zero() && it != asked_.end()) it->second.pending = false, it->second.sent = Instant(), new_from_ = std::min(new_from_, pending.id);
    return;
  }
  if (!pending.renew) return answer(pending, lessor.time_left_s(pending.lease, now).value_or(-1), machine, at);
  const auto renewed = lessor.renew(pending.lease, now);
  if (!renewed) return answer(pending, 0, machine, at);
  if (!renewed->had_checkpoint) return answer(pending, renewed->ttl_s, machine, at);
  if (!held_.contains(pending.lease)) {
    pb::Command command;
    command.mutable_lease_checkpoints()->set_term(at.term.value());
    command.mutable_lease_checkpoints()->add_ids(pending.lease);
    command.mutable_lease_checkpoints()->add_grants(renewed->grant);
    command.mutable_lease_checkpoints()->add_remaining_s(0);
    proposals_.add({}, Proposals::Kind::kInternal, command.SerializeAsString(), now + kForGood);
  }
  held_.emplace(pending.lease, Held{pending, renewed->ttl_s});
}

void LeaseCoordinator::applied(bool leases_changed, StateMachine& machine, const RaftPosition& at) {
  for (; !early_.empty() && early_.front().applied <= at.applied; early_.pop_front()) finish(early_.front().id, early_.front().ttl_s, machine, at);
  if (leases_changed) release_held(machine, at);
}

void LeaseCoordinator::release_held(StateMachine& machine, const RaftPosition& at) {
  // Who leads no more has forgotten which removals it waits for; whoever asked asks the next leader.
  if (!machine.v3().lessor().is_promoted()) return;
  for (auto it = held_.begin(); it != held_.end();) {
    const auto info = machine.v3().lessor().find(it->first);
    if (machine.v3().lessor().awaits_removal(it->first)) {
      ++it;
      continue;
    }
    answer(it->second.pending, info ? it->second.ttl_s : 0, machine, at);
    it = held_.erase(it);
  }
}

void LeaseCoordinator::answer(const Pending& pending, int64_t ttl_s, const StateMachine& machine, const RaftPosition& at) {
  if (pending.from.is_zero()) finish(pending.id, ttl_s, machine, at);
  else answers_[pending.from].emplace_back(pending.id, ttl_s);
}

std::vector<std::pair<NodeId, Bytes>> LeaseCoordinator::take_answers(Index applied) {
  std::vector<std::pair<NodeId, Bytes>> messages;
  for (const auto& [to, answers] : answers_) {
    pb::LeaseAnswers message;
    message.set_applied(applied.value());
    for (const auto& [id, ttl_s] : answers) {
      auto* answer = message.add_answers();
      answer->set_id(id);
      answer->set_ttl_s(ttl_s);
    }
    messages.emplace_back(to, Bytes(message.SerializeAsString()));
  }
  answers_.clear();
  return messages;
}

void LeaseCoordinator::finish(uint64_t id, int64_t ttl_s, const StateMachine& machine, const RaftPosition& at) {
  auto it = asked_.find(id);
  if (it == asked_.end()) return;
  const Asked asked = asked_.take(it);
  const mvcc::HeaderInfo header{cluster_id_, self_.value(), at.term.value()};
  replies_.add(asked.call, asked.what == What::kRenew ? keep_alive_answer(machine, header, asked.lease, ttl_s)
                                                      : time_to_live_answer(machine, header, asked.lease, ttl_s, asked.what == What::kTimeLeftAndKeys));
}

void LeaseCoordinator::tick(StateMachine& machine, Instant now, Term term) {
  lease::Lessor& lessor = machine.v3().lessor();
  if (const auto next = lessor.next_event(); !next || now < *next) return;
  if (const auto due = lessor.take_due(now, kPerProposal, kHandOutAgain); !due.empty()) {
    pb::Command command;
    command.mutable_lease_expiry()->set_term(term.value());
    for (const auto& [id, grant] : due) {
      command.mutable_lease_expiry()->add_ids(id);
      command.mutable_lease_expiry()->add_grants(grant);
    }
    proposals_.add({}, Proposals::Kind::kInternal, command.SerializeAsString(), now + kForGood);
  }
  if (const auto checkpoints = lessor.take_checkpoints(now, kPerProposal); !checkpoints.empty()) {
    pb::Command command;
    command.mutable_lease_checkpoints()->set_term(term.value());
    for (const auto& checkpoint : checkpoints) {
      command.mutable_lease_checkpoints()->add_ids(checkpoint.id);
      command.mutable_lease_checkpoints()->add_grants(checkpoint.grant);
      command.mutable_lease_checkpoints()->add_remaining_s(checkpoint.remaining_s);
    }
    // Proposed again, it could come behind a renewal and the removal that the renewal asked for.
    if (RALLY_SERVER_BUG(kCheckpointsComeLate)) proposals_.add({}, Proposals::Kind::kInternal, command.SerializeAsString(), now + kForGood);
    else proposals_.add_once(command.SerializeAsString());
  }
}

void LeaseCoordinator::expire(Instant now, const RaftPosition& at) {
  for (auto it = asked_.find_expired(now); it != asked_.end(); it = asked_.find_expired(now))
    replies_.fail(asked_.take(it).call, Status::unavailable("etcdserver: request timed out"), at);
}

}  // namespace rallypoint::server
