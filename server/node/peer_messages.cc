#include "server/node/peer_messages.h"

#include "server/common/obs/logging.h"

namespace rallypoint::server {
namespace {

/// The size files differ for a moment whenever an operator changes them.
constexpr uint64_t kSizeWarningDelaySeconds = 2;

}  // namespace

void PeerMessages::receive(const PeerApp& message) {
  switch (message.type) {
    case kLeaseAnswers:
      return requests_.lease_coordinator().on_answers(message.payload, *replica_.machine,
                                                      replica_.position());
    case kRelayedRenewalAnswers:
      return requests_.renewal_relay().on_answers(message.payload, replica_.position());
    case kRestartNotice:
      return restart_.on_notice(message.from, message.payload, replica_.now);
    case kMemberCondition:
      return conditions_.on_report(message.from, message.payload, replica_.now);
    case kMemberChangeAnswer:
      return membership_.on_answer(message.from, message.payload, replica_.soft, replica_.now);
    default:
      if (replica_.is_leader()) receive_as_leader(message);
      requests_.service().receive(message.from, message.type, message.payload, replica_.context());
  }
}

void PeerMessages::receive_as_leader(const PeerApp& message) {
  switch (message.type) {
    case kForwardedCommands:
      return proposer_.on_forwarded(message.from, message.payload);
    case kLeaseQuestions:
      return requests_.lease_coordinator().on_questions(message.from, message.payload);
    case kRelayedRenewals:
      return requests_.take_relayed_renewals(message.from, message.payload, replica_.context());
    case kDigestReport:
      return digests_.on_report(message.from, message.payload);
    case kMemberChange:
      if (auto change = MembershipCoordinator::decode(message.from, message.payload))
        start_member_change(*change);
      return;
    default:
      return;  // A newer release may send other types.
  }
}

void PeerMessages::elect_after_restart() {
  const raft::Membership& membership = replica_.core.membership();
  const raft::EntryId last = replica_.core.last_id();
  if (last.index.is_zero() || !raft::is_voter(membership, replica_.id())) return;
  if (restart_.take_notice_due()) {
    for (const raft::Member& voter : membership.voters)
      if (voter.id != replica_.id())
        replica_.callbacks.send_app(voter.id, kRestartNotice, RestartElection::notice_of(last));
  }
  if (restart_.take_turn(replica_.id(), last, membership, replica_.now)) replica_.core.campaign();
}

void PeerMessages::send_member_changes() {
  if (replica_.has_leader()) {
    for (const pb::MemberChange& change : membership_.take_due(replica_.now)) {
      if (replica_.is_leader())
        start_member_change(change);
      else
        replica_.send_to_leader(kMemberChange, Bytes(change.SerializeAsString()));
    }
  }
  for (auto& [to, answer] : membership_.take_answers(replica_.now))
    replica_.callbacks.send_app(to, kMemberChangeAnswer, std::move(answer));
  for (auto& [call, reply] : membership_.requests().take_replies()) {
    reply.raft_index = replica_.applied().value();
    reply.raft_term = replica_.soft.term.value();
    requests_.replies().add(call, std::move(reply));
  }
}

void PeerMessages::start_member_change(const pb::MemberChange& change) {
  auto event = membership_.ask(change, replica_.core, *replica_.machine, replica_.is_established_leader());
  if (!event) return;
  replica_.core.step(std::move(*event));
  process_output_();  // The next change is judged by the result of this one.
}

void PeerMessages::send_lease_questions() {
  if (replica_.is_leader()) return requests_.confirm_lease_questions(replica_.now);
  if (!replica_.has_leader()) return;
  if (Bytes questions = requests_.take_lease_questions(replica_.now); !questions.empty())
    replica_.send_to_leader(kLeaseQuestions, std::move(questions));
}

void PeerMessages::send_lease_answers() {
  for (auto& [to, answers] : requests_.lease_coordinator().take_answers(replica_.applied()))
    replica_.callbacks.send_app(to, kLeaseAnswers, std::move(answers));
}

void PeerMessages::send_relayed_renewals() {
  if (!replica_.has_leader()) return;
  Bytes questions = requests_.renewal_relay().take_questions(replica_.now);
  if (questions.empty()) return;
  if (replica_.is_leader()) return receive({replica_.id(), kRelayedRenewals, std::move(questions)});
  replica_.send_to_leader(kRelayedRenewals, std::move(questions));
}

void PeerMessages::send_renewal_answers() {
  for (auto& [to, answers] : requests_.renewal_relay().take_answers()) {
    if (to == replica_.id())
      receive({to, kRelayedRenewalAnswers, std::move(answers)});
    else
      replica_.callbacks.send_app(to, kRelayedRenewalAnswers, std::move(answers));
  }
}

void PeerMessages::send_condition() {
  const std::optional<Bytes> report = conditions_.take_due(replica_.now);
  if (!report) return;
  const raft::Membership& membership = replica_.core.membership();
  for (const auto* members : {&membership.voters, &membership.learners})
    for (const raft::Member& member : *members)
      if (member.id != replica_.id()) replica_.callbacks.send_app(member.id, kMemberCondition, *report);
}

void PeerMessages::compare_sizes() {
  const std::string text =
      replica_.has_leader() ? conditions_.describe_disagreement(*replica_.machine, replica_.now) : "";
  if (std::exchange(disagreement_, text) != text) disagreement_seconds_ = 0;
  if (text.empty() || disagreement_seconds_++ != kSizeWarningDelaySeconds) return;
  log_warning(
      "the wanted sizes differ, and the cluster shrinks only if the leader and a majority agree; write the "
      "same "
      "number into each --wanted-size-file, and start or upgrade members that report none",
      {{"sizes", text}});
}

void PeerMessages::exchange_digests() {
  if (!replica_.has_leader()) return;
  if (Bytes report = digests_.take_report(); !report.empty()) {
    if (replica_.is_leader())
      digests_.on_report(replica_.id(), report);
    else
      replica_.send_to_leader(kDigestReport, std::move(report));
  }
  if (replica_.is_established_leader()) {
    const Status same = digests_.tick(*replica_.machine, requests_.proposals(), replica_.now);
    if (!same.is_ok()) return replica_.callbacks.diverged(same);
  }
  const bool differs = !digests_.difference().empty();
  if (differs && !difference_logged_) log_error(digests_.difference());
  difference_logged_ = differs;
}

}  // namespace rallypoint::server
