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
    case kAgentReportAll:
      return requests_.agent_liveness().report_all();
    case kLighthouseAnswers:
      return take_lighthouse_answers(message.payload);
    case kMemberChangeAnswer:
      return membership_.on_answer(message.from, message.payload, replica_.soft, replica_.now);
    default:
      if (replica_.is_leader()) receive_as_leader(message);
  }
}

void PeerMessages::receive_as_leader(const PeerApp& message) {
  switch (message.type) {
    case kForwardedCommands:
      return proposer_.on_forwarded(message.from, message.payload);
    case kLeaseQuestions:
      return requests_.lease_coordinator().on_questions(message.from, message.payload);
    case kRelayedRenewals:
      return requests_.take_relayed_renewals(message.from, message.payload,
                                             {*replica_.machine, replica_.now, replica_.position()});
    case kLighthouseQuestions:
      return lighthouse_leader().on_questions(message.from, message.payload, *replica_.machine, replica_.now);
    case kDigestReport:
      return digests_.on_report(message.from, message.payload);
    case kAgentReport:
      if (!accept_agent_report(message.from, message.payload))
        replica_.callbacks.send_app(message.from, kAgentReportAll, {});
      return;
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

void PeerMessages::send_agent_report() {
  if (!replica_.has_leader()) return;
  Bytes report = requests_.agent_liveness().take_report(replica_.now);
  if (report.empty()) return;
  if (!replica_.is_leader()) return replica_.send_to_leader(kAgentReport, std::move(report));
  if (!accept_agent_report(replica_.id(), report)) requests_.agent_liveness().report_all();
}

bool PeerMessages::accept_agent_report(NodeId from, const Bytes& report) {
  return requests_.agent_liveness().on_report(from, report, replica_.machine->rally().runs(), replica_.now);
}

LighthouseLeader& PeerMessages::lighthouse_leader() {
  LighthouseLeader& leader = requests_.lighthouse_leader();
  leader.set_term(replica_.is_established_leader() ? replica_.soft.term : Term(), replica_.now);
  return leader;
}

void PeerMessages::take_lighthouse_answers(const Bytes& answers) {
  requests_.lighthouse_calls().on_answers(answers, {*replica_.machine, replica_.now, replica_.position()});
}

void PeerMessages::serve_lighthouses() {
  LighthouseLeader& leader = lighthouse_leader();
  const StateMachine& machine = *replica_.machine;
  if (replica_.is_established_leader()) {
    for (const Bytes& questions : requests_.lighthouse_calls().take_questions(machine))
      leader.on_questions(replica_.id(), questions, machine, replica_.now);
    if (!leader.is_idle()) leader.step(machine, replica_.now, replica_.time.wall_unix_ns());
    requests_.confirm_quorums(replica_.now);
  } else if (replica_.has_leader() && !replica_.is_leader()) {
    for (Bytes& questions : requests_.lighthouse_calls().take_questions(machine))
      replica_.send_to_leader(kLighthouseQuestions, std::move(questions));
  }
  for (auto& [to, answers] : leader.take_answers()) {
    if (to == replica_.id())
      take_lighthouse_answers(answers);
    else
      replica_.callbacks.send_app(to, kLighthouseAnswers, std::move(answers));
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
