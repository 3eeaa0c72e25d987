#include "server/coordination/membership_coordinator.h"

#include "raft/base/known_texts.h"
#include "server/coordination/cluster_info.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {
namespace {

/// True if a retry may succeed: another change is in progress, leadership is moving, or members are
/// unreachable.
bool is_temporary_refusal(const Status& status) {
  return status.code() == Code::kUnavailable ||
         (status.code() == Code::kFailedPrecondition && !known_texts::is_etcd_error(status));
}

}  // namespace

void MembershipCoordinator::on_answer(NodeId from, const Bytes& frame, const raft::SoftState& known,
                                      Instant now) {
  pb::MemberChangeAnswer answer;
  if (!answer.ParseFromArray(frame.data(), static_cast<int>(frame.size()))) return;
  // A late refusal from an earlier term says nothing about the copies that were sent since.
  const bool is_current = from == known.leader && (answer.term() == 0 || answer.term() == known.term.value());
  if (is_current || answer.code() == 0) requests_.answered(answer, now);
}

std::optional<pb::MemberChange> MembershipCoordinator::decode(NodeId from, const Bytes& frame) {
  pb::MemberChange change;
  if (!change.ParseFromArray(frame.data(), static_cast<int>(frame.size())) ||
      change.by().node() != from.value())
    return std::nullopt;
  return change;
}

std::optional<raft::Event> MembershipCoordinator::ask(const pb::MemberChange& change, const raft::Core& core,
                                                      const StateMachine& machine,
                                                      bool has_applied_own_term) {
  asked_in_ = core.soft_state().term;
  const raft::Membership& current = machine.applied().membership;
  if (has_taken_effect(cluster_info_of(current), change.by())) {
    answer(change.by(), Status::ok(), false);
    return std::nullopt;
  }
  // The checks need the applied membership to be the latest one.
  if (!has_applied_own_term || core.membership() != current) {
    answer(change.by(), Status::unavailable("another membership change is under way; try again"), true);
    return std::nullopt;
  }
  auto plan = plan_change(change, current, [&](NodeId id) { return machine.attributes().contains(id); });
  if (!plan.is_ok()) {
    answer(change.by(), plan.status(), false);
    return std::nullopt;
  }
  const auto kind = static_cast<ChangeMember::Kind>(change.kind());
  const bool adds_voter = (kind == ChangeMember::Kind::kAdd && !change.learner()) ||
                          (kind == ChangeMember::Kind::kPromote && !will_vote(current, NodeId(change.id())));
  if (const Status room = size_keeper_.check_addition(current); adds_voter && !room.is_ok()) {
    answer(change.by(), room, false);
    return std::nullopt;
  }
  const bool removes_self = kind == ChangeMember::Kind::kRemove && change.id() == self_.value();
  if (removes_self && transfer_tried_for_ != change.by().sequence()) {
    // The next leader makes the change, which avoids an election. If the transfer fails, this one does on the
    // retry.
    transfer_tried_for_ = change.by().sequence();
    answer(change.by(), Status::unavailable("leadership is being handed over"), true);
    return raft::TransferLeadership{NodeId()};
  }
  plan->tag = next_tag_++;
  in_progress_.emplace(plan->tag, change.by());
  return std::move(*plan);
}

void MembershipCoordinator::decided(const raft::MembershipResult& result) {
  auto it = in_progress_.find(result.tag);
  if (it == in_progress_.end()) return;
  const pb::ChangeId by = std::move(it->second);
  in_progress_.erase(it);
  // The sender repeats the request at the next leader, which knows the outcome.
  if (result.status.code() == Code::kOutcomeUnknown) return;
  answer(by, result.status, is_temporary_refusal(result.status));
}

void MembershipCoordinator::answer(const pb::ChangeId& to, const Status& status, bool should_retry) {
  pb::MemberChangeAnswer out;
  *out.mutable_by() = to;
  out.set_code(static_cast<uint32_t>(status.code()));
  out.set_text(status.message());
  out.set_again(should_retry);
  out.set_term(asked_in_.value());
  answers_.push_back(std::move(out));
}

std::vector<std::pair<NodeId, Bytes>> MembershipCoordinator::take_answers(Instant now) {
  std::vector<std::pair<NodeId, Bytes>> frames;
  for (pb::MemberChangeAnswer& out : std::exchange(answers_, {})) {
    const NodeId to(out.by().node());
    if (to == self_)
      requests_.answered(out, now);
    else
      frames.emplace_back(to, Bytes(out.SerializeAsString()));
  }
  return frames;
}

}  // namespace rallypoint::server
