#include "server/node/requests/requests.h"

#include <algorithm>
#include <utility>
#include <variant>

#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "raft/base/yield.h"
#include "server/node/requests/access_checks.h"

namespace rallypoint::server {
namespace {

constexpr const char* kOverloadedText = "the cluster is overloaded; try again, and send fewer writes at once";

/// A visitor for std::visit, made of one lambda for each kind of request.
template <class... Handlers>
struct ByRequestKind : Handlers... {
  using Handlers::operator()...;
};
template <class... Handlers>
ByRequestKind(Handlers...) -> ByRequestKind<Handlers...>;

V3Requests::Settings with_planted_bug(V3Requests::Settings settings) {
  if (RALLY_SERVER_BUG(kQuotaUnchecked)) settings.quota_bytes = INT64_MAX;
  return settings;
}

}  // namespace

Requests::Requests(NodeId self, const Limits& limits, Duration election_timeout, ServiceLinks links)
    : self_(self),
      limits_(limits),
      queues_(self, limits.v3.reads),
      lease_coordinator_(self, limits.session, limits.v3.cluster_id, queues_.proposals, queues_.replies),
      renewals_(self, limits.v3.cluster_id, queues_.proposals, queues_.replies),
      v2_({limits.request_timeout, limits.v3.reads.at_once_keys_max, limits.memory_quota_bytes}, queues_),
      v3_(self, with_planted_bug(limits.v3), queues_, lease_coordinator_, renewals_),
      freshness_(election_timeout),
      links_(std::move(links)) {}

void Requests::start(const raft::Config& config, const raft::Core& core, const RequestContext& context) {
  follow_policy(context);
  readiness_.start(config, core);
  readiness_.update(context.machine, /*is_registered=*/false);
}

void Requests::take(std::vector<Request>&& batch, StateMachine& machine, Instant now, const v2::Clock& clock,
                    const RaftPosition& at) {
  const RequestContext context{machine, now, at};
  for (Request& request : batch) {
    yield_point();
    auto* const message = std::get_if<V3WatchMessage>(&request);
    if (message != nullptr && watch_inbox_.defer(*message)) continue;
    if (checks_.pass(request, context)) admit(std::move(request), context, clock);
  }
  renewals_.tick(now);
}

void Requests::take_waiting_messages(const RequestContext& context, const v2::Clock& clock) {
  for (size_t i = 0; i < WatchInbox::kMessagesPerTurn && !watch_inbox_.is_empty(); ++i)
    if (Request request = watch_inbox_.pop(); checks_.pass(request, context))
      admit(std::move(request), context, clock);
}

void Requests::take_reads(std::vector<Request>&& reads, const RequestContext& context,
                          const v2::Clock& clock) {
  for (Request& read : reads)
    if (checks_.pass(read, context)) admit(std::move(read), context, clock);
  queues_.long_reads.end_turn();
  queues_.replies.flush();
}

void Requests::admit(Request&& request, const RequestContext& context, const v2::Clock& clock) {
  if (interceptor_ && interceptor_(request)) return;
  const ByRequestKind handlers{
      [&](V2Write& write) {
        if (RALLY_SERVER_BUG(kV2CompareUnconfirmed))
          return v2_.execute_read(write, context.now + limits_.request_timeout, context);
        v2_.admit(std::move(write), context);
      },
      [&](V2Read& read) { v2_.admit(std::move(read), context, clock); },
      [&](V2Watch& watch) { v2_.admit(watch, context); },
      [&](CancelWatch& cancellation) {
        gate_.cancel(cancellation.call);
        v2_.cancel(cancellation.call);
        queues_.proposals.withdraw(cancellation.call, Proposals::Kind::kV2);
      },
      [&](V3Write& write) { v3_.admit(std::move(write), context); },
      [&](V3Read& read) {
        if (RALLY_SERVER_BUG(kReadUnconfirmed)) read.linearizable = false;
        v3_.admit(std::move(read), context, clock);
      },
      [&](V3KeepAlive& renewal) {
        if (!is_relayed(renewal, freshness_, context.machine)) return v3_.admit(renewal, context);
        relay_.ask(renewal, context.now + limits_.v3.timeout);
      },
      [&](V3WatchMessage& message) { v3_.admit(message, context); },
      [&](V3Snapshot& snapshot) {
        if (RALLY_SERVER_BUG(kOldDumpShared)) return v3_.snapshots().add(snapshot.call, {});
        v3_.admit(snapshot, context);
      },
      [&](V3WatchFlow& flow) {
        if (!flow.sends_away) return v3_.set_flow(flow);
        v3_.send_watch_away(flow.call, context);
      },
      [&](V3More& more) { v3_.resume(more.call); },
      [&](RallyCall& call) { service_->admit(std::move(call), context); },
      [&](CancelCall& cancellation) { cancel(cancellation, context); },
      [&](auto&) { RALLY_CHECK(false, "the node loop must handle this kind of request:", request.index()); },
  };
  std::visit(handlers, request);
}

void Requests::probe_freshness(Instant now) {
  if (freshness_.take_probe_due(now))
    queues_.reads.add({{}, WaitingRead::FreshnessProbe{now}, now + limits_.request_timeout},
                      /*is_poll=*/true);
}

void Requests::take_relayed_renewals(NodeId from, const Bytes& questions, const RequestContext& context) {
  for (const V3KeepAlive& renewal : relay_.on_questions(from, questions)) v3_.admit(renewal, context);
  renewals_.tick(context.now);
}

void Requests::cancel(const CancelCall& request, const RequestContext& context) {
  if (request.only_if_unproposed) {
    const ServiceState state = freshness_.state();
    if (!state.is_current() && queues_.proposals.withdraw_unproposed(request.call, Proposals::Kind::kV3))
      v3_.writes().fail_write(request.call, not_current_error(state.freshness), context.at);
    return;
  }
  watch_inbox_.cancel(request.call);
  gate_.cancel(request.call);
  relay_.cancel(request.call);
  if (!RALLY_SERVER_BUG(kVanishedClientStays)) v3_.cancel(request.call);
  service_->cancel(request, context.now);
}

void Requests::leader_changed() {
  queues_.proposals.again();
  lease_coordinator_.leader_changed();
  relay_.leader_changed();
  service_->leader_changed();
}

void Requests::confirm_lease_questions(Instant now) {
  const Instant deadline = now + limits_.request_timeout;
  for (const uint64_t id : lease_coordinator_.start_confirming(deadline))
    queues_.reads.add({{}, WaitingRead::LeaseQuestionId{id}, deadline});
}

void Requests::serve_reads(StateMachine& machine, Instant now, const v2::Clock& clock,
                           const RaftPosition& at) {
  const RequestContext context{machine, now, at};
  service_->step(CallService::Step::kBeforeReads, context);
  const Index applied = RALLY_SERVER_BUG(kServeBeforeApplied) ? Index(UINT64_MAX) : at.applied;
  for (WaitingRead& ready : queues_.reads.take_ready(applied)) {
    if (Status status = check_access(ready, machine);
        !status.is_ok() && !RALLY_SERVER_BUG(kReadsCheckedEarly)) {
      queues_.replies.fail(ready.call, std::move(status), at);
      continue;
    }
    const ByRequestKind handlers{
        [&](V2Read& read) { v2_.execute_read(read, context, clock); },
        [&](V2Write& write) { v2_.execute_read(write, ready.deadline, context); },
        [&](V3Read& read) { v3_.execute_read(std::move(read), context, clock); },
        [&](V3KeepAlive& renewal) {
          ++keyless_reads_;
          v3_.execute_read(renewal, ready.deadline, context);
        },
        [&](WaitingRead::ServiceRead read) {
          if (read.is_of_client) ++keyless_reads_;
          service_->execute_read(read, context);
        },
        [&](WaitingRead::GatedRequestId gated) {
          auto request = gate_.execute_read(gated.id, context);
          if (request && checks_.pass(*request, context, /*has_waited=*/true))
            admit(std::move(*request), context, clock);
        },
        [&](WaitingRead::FreshnessProbe probe) { freshness_.on_probe_applied(probe.asked); },
        [&](WaitingRead::LeaseQuestionId question) {
          lease_coordinator_.confirmed(question.id, machine, now, at);
        },
    };
    std::visit(handlers, ready.request);
  }
}

void Requests::applied(Effects& effects, StateMachine& machine, Instant now, const RaftPosition& at) {
  const RequestContext context{machine, now, at};
  follow_policy(context);
  readiness_.update(machine, incarnation() != 0);
  for (Effects::Answer& answer : effects.answers) {
    if (answer.node != self_ || answer.incarnation != incarnation()) continue;
    if (const auto waiter = queues_.proposals.finish(answer.sequence))
      write_applied(*waiter, answer, context);
  }
  service_->entries_applied(effects, context);
  v3_.entries_applied(effects, context);
  v2_.entries_applied(effects, context);
}

void Requests::follow_policy(const RequestContext& context) {
  const auth::Policy& policy = context.machine.auth().policy();
  if (policy.serial == policy_.serial()) return;
  const auto before = policy_.exchange(policy);
  if (!policy.enabled || RALLY_SERVER_BUG(kRevokedWatchGoesOn)) return;
  const PolicyChange change{*before, policy};
  v2_.policy_changed(change, context);
  v3_.policy_changed(change, policy_, context);
  service_->policy_changed(change, context);
}

void Requests::write_applied(const Proposals::Waiter& waiter, Effects::Answer& answer,
                             const RequestContext& context) {
  if (waiter.kind == Proposals::Kind::kInternal) return;
  if (waiter.kind == Proposals::Kind::kRenewals) {
    // The command has no effect if a downgrade or `auth enable` came first. The clients try again.
    const auto* outcome = std::get_if<mvcc::Outcome>(&answer.outcome);
    const bool was_refused = outcome != nullptr && !outcome->status.is_ok();
    if (was_refused || context.machine.cluster_version() < since::kLeaseTimeInLog)
      return renewals_.failed(waiter.call.token, context.at);
    return renewals_.applied(waiter.call.token, context.machine, context.at);
  }
  const ByRequestKind handlers{
      [&](v2::Outcome& outcome) { v2_.write_applied(waiter.call, std::move(outcome), context); },
      [&](mvcc::Outcome& outcome) { v3_.writes().write_applied(waiter.call, std::move(outcome), context); },
      [&](service::Answer& outcome) { service_->write_applied(waiter.call, std::move(outcome), context); },
  };
  std::visit(handlers, answer.outcome);
}

void Requests::state_replaced(const StateMachine& machine, Instant now, const RaftPosition& at) {
  const RequestContext context{machine, now, at};
  follow_policy(context);
  readiness_.update(machine, incarnation() != 0);
  if (!RALLY_SERVER_BUG(kV2WatchSkipsSnapshot)) v2_.state_replaced(context);
  v3_.state_replaced(context);
  service_->state_replaced(context);
  queues_.proposals.finish_if(
      [&](uint64_t sequence) { return machine.sessions().was_applied(self_, incarnation(), sequence); },
      [&](const Proposals::Waiter& waiter) { write_applied_by_snapshot(waiter, context); });
}

void Requests::write_applied_by_snapshot(const Proposals::Waiter& waiter, const RequestContext& context) {
  const Status status = Status::outcome_unknown(
      "the write was applied, but its answer was lost with a snapshot; read the key again");
  switch (waiter.kind) {
    case Proposals::Kind::kV2:
      return queues_.replies.fail(waiter.call, status, context.at);
    case Proposals::Kind::kV3:
      return v3_.writes().fail_write(waiter.call, status, context.at);
    case Proposals::Kind::kRally:
      return service_->fail_write(waiter.call, status, context.now, context.at);
    case Proposals::Kind::kRenewals:
      // The snapshot does not say whether unchecked renewals were refused.
      if (!context.machine.auth().policy().allows_everything(waiter.call.caller))
        return renewals_.failed(waiter.call.token, context.at);
      return renewals_.applied(waiter.call.token, context.machine, context.at);
    case Proposals::Kind::kInternal:
      return;
  }
}

void Requests::expire(Instant now, const RaftPosition& at) {
  renewals_.tick(now);
  v3_.retry_paused();
  if (RALLY_SERVER_BUG(kDeadlinesForgotten)) return;
  queues_.proposals.refuse_late(now,
                                [&](const Proposals::Waiter& waiter) { write_refused(waiter, now, at); });
  queues_.proposals.expire(now, [&](const Proposals::Waiter& waiter, bool was_proposed) {
    return write_timed_out(waiter, was_proposed && !RALLY_SERVER_BUG(kUnknownIsUnavailable), now, at);
  });
  for (const Call& call : queues_.wide_writes.take_expired(now))
    write_timed_out({call, Proposals::Kind::kV3}, /*was_proposed=*/false, now, at);
  for (const WaitingRead& read : queues_.reads.take_expired(now)) read_timed_out(read, now, at);
  lease_coordinator_.expire(now, at);
  relay_.expire(now, at);
  service_->expire(now, at);
}

void Requests::write_refused(const Proposals::Waiter& waiter, Instant now, const RaftPosition& at) {
  Status status = Status::of(Reason::kTooManyRequests).with_reason(Reason::kOverloaded);
  if (waiter.kind == Proposals::Kind::kRally)
    return service_->fail_write(waiter.call, {Code::kUnavailable, kOverloadedText, Reason::kOverloaded}, now,
                                at);
  if (waiter.kind == Proposals::Kind::kV2) return queues_.replies.fail(waiter.call, std::move(status), at);
  if (waiter.is_retried) status = {Code::kUnavailable, status.message(), Reason::kOverloaded};
  v3_.writes().fail_write(waiter.call, std::move(status), at);
}

bool Requests::write_timed_out(const Proposals::Waiter& waiter, bool was_proposed, Instant now,
                               const RaftPosition& at) {
  if (waiter.kind != Proposals::Kind::kInternal) ++writes_timed_out_;
  const Status status =
      was_proposed
          ? Status::outcome_unknown("the cluster did not answer in time; the write may still be executed")
          : Status::unavailable("no leader took the write; it has not been executed");
  switch (waiter.kind) {
    case Proposals::Kind::kV2:
      queues_.replies.fail(waiter.call, status, at);
      break;
    case Proposals::Kind::kV3:
      return v3_.writes().write_timed_out(waiter.call, was_proposed, at);
    case Proposals::Kind::kRally:
      service_->fail_write(waiter.call, status, now, at);
      break;
    case Proposals::Kind::kRenewals:
      renewals_.failed(waiter.call.token, at);
      break;
    case Proposals::Kind::kInternal:
      break;
  }
  return false;
}

void Requests::read_timed_out(const WaitingRead& read, Instant now, const RaftPosition& at) {
  if (std::holds_alternative<WaitingRead::FreshnessProbe>(read.request)) return;
  ++reads_timed_out_;
  // LeaseCoordinator::expire() ends its own questions.
  if (std::holds_alternative<WaitingRead::LeaseQuestionId>(read.request)) return;
  if (const auto* gated = std::get_if<WaitingRead::GatedRequestId>(&read.request))
    return gate_.time_out(gated->id, at);
  const bool is_v3 =
      std::holds_alternative<V3Read>(read.request) || std::holds_alternative<V3KeepAlive>(read.request);
  const Status status = Status::unavailable(is_v3 ? "etcdserver: request timed out"
                                                  : "no leader answered in time; nothing was changed");
  if (const auto* of_service = std::get_if<WaitingRead::ServiceRead>(&read.request))
    return service_->fail_read(*of_service, status, now, at);
  queues_.replies.fail(read.call, status, at);
}

void Requests::tick(const StateMachine& machine, Instant now, const RaftPosition& at) {
  expire(now, at);
  // A retry discards the answer to the first try, so it must leave time for the round trips of distant
  // members.
  queues_.reads.retry_overdue(now, std::max(limits_.retry_after, Duration{freshness_.lag_limit().us / 2}));
  v3_.tick({machine, now, at});
  service_->step(CallService::Step::kSlowTick, {machine, now, at});
}

void Requests::flush() {
  queues_.long_reads.end_turn();
  watch_inbox_.end_turn();
  service_->end_turn();
  v3_.flush_watches(freshness_.state().freshness);
  queues_.replies.flush();
}

bool Requests::is_calm(Instant until) const {
  return writes_waiting() == 0 && queues_.reads.is_empty() && lease_coordinator_.is_idle() &&
         renewals_.is_idle() && !v3_.waits_for_memory() && until <= service_->next_deadline();
}

}  // namespace rallypoint::server
