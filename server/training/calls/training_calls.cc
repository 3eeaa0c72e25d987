#include "server/training/calls/training_calls.h"

#include <algorithm>

#include "rendezvous/dispatch.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {
namespace {

/// The check visits every held call of a member that is not current.
constexpr Duration kSendAwayInterval = Duration::millis(100);

}  // namespace

void TrainingCalls::admit(RallyCall&& call, const RequestContext& context) {
  if (rendezvous::method_of(call.kind).handler == rendezvous::Handler::kLighthouse)
    return lighthouse_calls_.admit(std::move(call), context.now);
  requests_.admit(std::move(call), context);
}

void TrainingCalls::cancel(const CancelCall& request, Instant now) {
  lighthouse_calls_.cancel(request.call);
  requests_.cancel(request.call, now,
                   request.given_up ? AgentLiveness::End::kGivenUp : AgentLiveness::End::kBroken);
}

void TrainingCalls::execute_read(WaitingRead::ServiceRead read, const RequestContext& context) {
  read.is_of_client ? requests_.execute_read(read.id, context) : lighthouse_leader_.confirmed(read.id);
}

/// The Lighthouse leader asks again by itself.
void TrainingCalls::fail_read(WaitingRead::ServiceRead read, Status status, Instant now,
                              const RaftPosition& at) {
  if (read.is_of_client) requests_.fail_read(read.id, std::move(status), now, at);
}

void TrainingCalls::entries_applied(const Effects& effects, const RequestContext& context) {
  std::vector<rendezvous::AgentId> entered;
  for (const std::string& key : effects.service_notes)
    if (auto agent = rendezvous::AgentId::of_key(key)) entered.push_back(std::move(*agent));
  agents_.entered(entered, rally_of(context.machine).runs(), context.now);
  requests_.entries_applied(effects, context);
}

void TrainingCalls::set_role(const MemberRole& role, const RequestContext& context) {
  role_ = role;
  if (role.is_established_leader == agents_.is_promoted()) return;
  if (!role.is_established_leader) return agents_.demote();
  agents_.promote(rally_of(context.machine).runs(), context.now);
  // liveness::leaderless_limit() assumes that a cut-off leader has no successor for an election timeout.
  agents_.put_off(role.elected_early_by);
}

void TrainingCalls::leader_changed() {
  agents_.report_all();
  lighthouse_calls_.leader_changed();
}

void TrainingCalls::receive(NodeId from, uint8_t type, const Bytes& payload, const RequestContext& context) {
  if (type == kAgentReportAll) return agents_.report_all();
  if (type == kLighthouseAnswers) return lighthouse_calls_.on_answers(payload, context);
  if (!role_.is_leader) return;
  if (type == kLighthouseQuestions)
    lighthouse_leader(context).on_questions(from, payload, context.machine, context.now);
  if (type == kAgentReport &&
      !agents_.on_report(from, payload, rally_of(context.machine).runs(), context.now))
    host_.links.send(from, kAgentReportAll, {});
}

void TrainingCalls::member_gone(NodeId member, const RequestContext& context) {
  agents_.member_gone(member, rally_of(context.machine).runs(), context.now);
}

void TrainingCalls::step(Step step, const RequestContext& context) {
  switch (step) {
    case Step::kSlowTick:
      requests_.retry_paused(context);
      return lighthouse_calls_.tick(context, host_.queues.proposals.incarnation() != 0);
    case Step::kLeaderTick:
      return agents_.tick(rally_of(context.machine).runs(), host_.queues.proposals, context.now,
                          context.at.term);
    case Step::kBeforeProposals:
    case Step::kBeforeReplies:  // The steps between these two may have committed or confirmed a quorum.
      return serve_lighthouses(context);
    case Step::kAfterProposals:
      return send_agent_report(context);
    case Step::kBeforeReads:
      if (requests_.is_retry_due()) requests_.retry_paused(context);
      return;
    case Step::kAfterReads:
      return send_away(context);
  }
}

void TrainingCalls::expire(Instant now, const RaftPosition& at) {
  requests_.expire(now, at);
  lighthouse_calls_.expire(now, at);
}

Instant TrainingCalls::next_deadline() const {
  return lighthouse_calls_.is_idle() ? std::min(requests_.next_deadline(), agents_.next_deadline())
                                     : Instant();
}

void TrainingCalls::send_agent_report(const RequestContext& context) {
  if (role_.leader.is_zero()) return;
  Bytes report = agents_.take_report(context.now);
  if (report.empty()) return;
  if (!role_.is_leader) return host_.links.send(role_.leader, kAgentReport, std::move(report));
  if (!agents_.on_report(host_.self, report, rally_of(context.machine).runs(), context.now))
    agents_.report_all();
}

void TrainingCalls::send_away(const RequestContext& context) {
  requests_.set_service(host_.freshness.state(), host_.freshness.lag());
  if (context.now - sent_away_at_ < kSendAwayInterval) return;
  sent_away_at_ = context.now;
  requests_.send_away(context);
}

LighthouseLeader& TrainingCalls::lighthouse_leader(const RequestContext& context) {
  lighthouse_leader_.set_term(role_.is_established_leader ? context.at.term : Term(), context.now);
  return lighthouse_leader_;
}

void TrainingCalls::serve_lighthouses(const RequestContext& context) {
  LighthouseLeader& leader = lighthouse_leader(context);
  const auto& [machine, now, at] = context;
  if (role_.is_established_leader) {
    for (const Bytes& questions : lighthouse_calls_.take_questions(machine))
      leader.on_questions(host_.self, questions, machine, now);
    if (!leader.is_idle()) leader.step(machine, now, host_.links.clock->wall_unix_ns());
    if (const uint64_t number = leader.start_confirming(now))
      host_.queues.reads.add(
          {{}, WaitingRead::ServiceRead{number, /*is_of_client=*/false}, now + host_.limits.request_timeout});
  } else if (!role_.leader.is_zero() && !role_.is_leader) {
    for (Bytes& questions : lighthouse_calls_.take_questions(machine))
      host_.links.send(role_.leader, kLighthouseQuestions, std::move(questions));
  }
  for (auto& [to, answers] : leader.take_answers()) {
    if (to == host_.self)
      lighthouse_calls_.on_answers(answers, context);
    else
      host_.links.send(to, kLighthouseAnswers, std::move(answers));
  }
}

}  // namespace rallypoint::server
