#include "server/requests/requests.h"

#include <algorithm>

#include "raft/base/server_bug.h"
#include "raft/base/yield.h"
#include "server/api/v2_json.h"
#include "server/state/command.pb.h"
#include "server/state/v2_command.h"

namespace rallypoint::server {

namespace {
/// Who sent it, if it is to go through the log.
const Call* writer_of(const Request& request) {
  if (const auto* write = std::get_if<V3Write>(&request)) return &write->call;
  if (const auto* write = std::get_if<V2Write>(&request)) return &write->call;
  if (const auto* call = std::get_if<RallyCall>(&request); call != nullptr && call->logged) return &call->call;
  return nullptr;
}
}  // namespace

Requests::Requests(NodeId self, const Limits& limits)
    : self_(self), limits_(limits), proposals_(self), desk_(self, limits.session, limits.v3.cluster_id, proposals_, replies_),
      renewals_(self, limits.v3.cluster_id, proposals_, replies_), v3_(self, limits.v3, proposals_, replies_),
      agents_(self, limits.session),
      rally_({limits.v3.timeout}, proposals_, replies_, agents_) {}

void Requests::take(std::vector<Request>&& batch, StateMachine& machine, Instant now, const v2::Clock& clock,
                    const RaftPosition& at) {
  const Instant deadline = now + limits_.request_timeout;
  for (Request& request : batch) {
    yield_point();
    if (const Call* writer = proposals_.is_full() ? writer_of(request) : nullptr) {
      // Agents and workers try again what was Unavailable, and end with anything else.
      const bool is_own = std::holds_alternative<RallyCall>(request);
      replies_.fail(*writer, is_own ? Status::unavailable("too many writes wait for a majority") : Status::resource_exhausted("etcdserver: too many requests"), at);
    } else if (auto* write = std::get_if<V3Write>(&request)) {
      v3_.write(std::move(*write), machine, now, at);
    } else if (auto* read = std::get_if<V3Read>(&request)) {
      take_v3_read(std::move(*read), machine, now, clock, at);
    } else if (auto* called = std::get_if<RallyCall>(&request)) {
      rally_.take(std::move(*called), now);
    } else if (auto* write = std::get_if<V2Write>(&request)) {
      // A compare that is lost here and now costs no log entry: it is answered like a linearizable read.
      if (machine.tree().would_fail(write->request)) rounds_.add({write->call, std::move(write->request), deadline});
      else start_write(write->call, write->request, deadline);
    } else if (auto* read = std::get_if<V2Read>(&request)) {
      if (read->linearizable) rounds_.add({read->call, std::move(read->request), deadline});
      else read_now(read->call, read->request, machine, clock, at);
    } else if (auto* watched = std::get_if<V2Watch>(&request)) {
      watch(*watched, machine, at);
    } else if (auto* gone = std::get_if<CancelWatch>(&request)) {
      cancel_v2(gone->call);
    } else if (auto* gone = std::get_if<CancelCall>(&request)) {
      cancel_v3(*gone, now);
    } else if (auto* renewal = std::get_if<V3KeepAlive>(&request)) {
      renew(*renewal, v3_.deadline({}, now), machine, now);
    } else if (auto* message = std::get_if<V3WatchMessage>(&request)) {
      v3_.watch(*message, machine, now, at);
    } else if (auto* flow = std::get_if<V3WatchFlow>(&request)) {
      v3_.flow(*flow);
    } else if (auto* more = std::get_if<V3More>(&request)) {
      v3_.more(*more);
    } else if (auto* snapshot = std::get_if<V3Snapshot>(&request)) {
      v3_.snapshots().add(snapshot->call, at);
    } else if (auto* change = std::get_if<ChangeMember>(&request)) {
      replies_.fail(change->call, Status::unimplemented("members can't be changed at run time yet"), at);
    } else {
      RALLY_CHECK(false, "the node loop takes this request itself", request.index());
    }
  }
  take_rally_questions();
  renewals_.tick(now);
}

/// By a read if it is covered by the last one, else through the log.
void Requests::renew(const V3KeepAlive& renewal, Instant deadline, const StateMachine& machine, Instant now) {
  if (machine.cluster_version() < ClusterVersion::k2) desk_.ask(renewal.call, renewal.lease, LeaseCoordinator::What::kRenew, deadline);
  else if (renewals_.needs_entry(renewal.lease, machine.v3().lessor(), now)) renewals_.ask(renewal.call, renewal.lease, deadline);
  else rounds_.add({renewal.call, renewal, deadline});
}

/// Cluster version 2 is in force: what was asked by the old rules is asked by the new ones.
void Requests::leave_lease_coordinator(const StateMachine& machine, Instant now) {
  for (const LeaseCoordinator::Asked& asked : desk_.take_all()) {
    if (asked.what == LeaseCoordinator::What::kRenew) {
      renew({asked.call, asked.lease}, asked.deadline, machine, now);
      continue;
    }
    auto message = std::make_unique<etcdserverpb::LeaseTimeToLiveRequest>();
    message->set_id(asked.lease);
    message->set_keys(asked.what == LeaseCoordinator::What::kTimeLeftAndKeys);
    rounds_.add({asked.call, V3Read{asked.call, V3Read::Kind::kLeaseTimeToLive, std::move(message), true, {}}, asked.deadline});
  }
}

/// Into the next round of reads.
void Requests::take_rally_questions() {
  for (auto& [question, deadline] : rally_.take_questions()) rounds_.add({{}, question, deadline}, question.patient);
}

void Requests::take_v3_read(V3Read&& read, StateMachine& machine, Instant now, const v2::Clock& clock, const RaftPosition& at) {
  const Instant deadline = v3_.deadline(read.timeout, now);
  if (read.kind == V3Read::Kind::kLeaseTimeToLive && machine.cluster_version() < ClusterVersion::k2) {
    const auto& request = static_cast<const etcdserverpb::LeaseTimeToLiveRequest&>(*read.message);
    return desk_.ask(read.call, request.id(), request.keys() ? LeaseCoordinator::What::kTimeLeftAndKeys : LeaseCoordinator::What::kTimeLeft, deadline);
  }
  if (!read.linearizable || RALLY_SERVER_BUG(kReadUnconfirmed)) return v3_.read(std::move(read), machine, clock.cluster_time, at);
  const Call call = read.call;
  rounds_.add({call, std::move(read), deadline});
}

void Requests::start_write(Call call, const v2::WriteRequest& request, Instant deadline) {
  pb::Command command;
  to_proto(request, *command.mutable_v2_write());
  proposals_.add(call, Proposals::Kind::kV2, command.SerializeAsString(), deadline);
}

void Requests::propose_again() {
  proposals_.again();
  desk_.leader_changed();
  agents_.report_all();
}

void Requests::take_lease_questions_here(Instant now) {
  for (LeaseCoordinator::Pending& pending : desk_.take_pending()) rounds_.add({{}, std::move(pending), now + limits_.request_timeout});
}

void Requests::serve_reads(StateMachine& machine, Instant now, const v2::Clock& clock, const RaftPosition& at) {
  for (Reading& reading : rounds_.take_ready(RALLY_SERVER_BUG(kServeBeforeApplied) ? Index(UINT64_MAX) : at.applied)) {
    if (auto* read = std::get_if<V3Read>(&reading.what)) {
      v3_.read(std::move(*read), machine, clock.cluster_time, at);
    } else if (auto* renewal = std::get_if<V3KeepAlive>(&reading.what)) {
      ++questions_served_;
      if (renewals_.needs_entry(renewal->lease, machine.v3().lessor(), now)) renewals_.ask(renewal->call, renewal->lease, reading.deadline);
      else renewals_.answer(renewal->call, renewal->lease, machine, at);
    } else if (auto* pending = std::get_if<LeaseCoordinator::Pending>(&reading.what)) {
      desk_.confirmed(*pending, machine, now, at);
    } else if (auto* question = std::get_if<RallyRequests::Question>(&reading.what)) {
      ++questions_served_;
      rally_.ask(*question, machine, now, at);
    } else if (auto* read = std::get_if<v2::ReadRequest>(&reading.what)) {
      read_now(reading.call, *read, machine, clock, at);
    } else {
      auto& write = std::get<v2::WriteRequest>(reading.what);
      if (auto error = machine.tree().would_fail(write)) answer(reading.call, *error, error->index, at);
      else start_write(reading.call, write, reading.deadline);  // it would win by now
    }
  }
}

void Requests::read_now(Call call, const v2::ReadRequest& request, StateMachine& machine, const v2::Clock& clock,
                        const RaftPosition& at) {
  const auto cost = machine.tree().cost_of(request, limits_.v3.reads.at_once_keys_max);
  if (!v3_.long_reads().admit_at_once(call, cost.nodes, cost.bytes)) return v3_.long_reads().add(call, make_long_read(request), request.path.size(), at);
  answer(call, machine.tree().read(request, clock), machine.tree().index(), at);
}

void Requests::applied(Effects& effects, StateMachine& machine, Instant now, const RaftPosition& at) {
  for (Effects::Answer& done : effects.answers) {
    if (done.node != self_ || done.incarnation != incarnation()) continue;
    const auto waiter = proposals_.finish(done.sequence);
    if (!waiter || waiter->kind == Proposals::Kind::kInternal) continue;
    if (waiter->kind == Proposals::Kind::kRenewals) {
      if (machine.cluster_version() >= ClusterVersion::k2) renewals_.applied(waiter->call.token, machine, at);
      else renewals_.failed(waiter->call.token, at);  // the version was lowered on the way
      continue;
    }
    if (auto* outcome = std::get_if<v2::Outcome>(&done.outcome)) answer(waiter->call, std::move(*outcome), machine.tree().index(), at);
    else if (auto* answer = std::get_if<rendezvous::Answer>(&done.outcome)) rally_.answer(waiter->call, std::move(*answer), machine, now, at);
    else v3_.written(waiter->call, std::move(std::get<mvcc::Outcome>(done.outcome)), machine, now, at);
  }
  agents_.entered(effects.agents_entered, machine.rally().runs(), now);
  rally_.touched(effects.touched, machine, now, at);
  if (machine.cluster_version() < ClusterVersion::k2) desk_.applied(effects.leases_changed, machine, at);
  else if (!desk_.is_idle()) leave_lease_coordinator(machine, now);
  v3_.applied(effects, machine, now, at);
  if (hub_.size() != 0) tell_v2_watchers(effects, at);
}

void Requests::tell_v2_watchers(const Effects& effects, const RaftPosition& at) {
  std::vector<v2::WatcherHub::Delivery> deliveries;
  for (const v2::EventPtr& event : effects.events) {
    deliveries.clear();
    hub_.match(event, deliveries);
    Bytes encoded;  // once for all of them
    if (deliveries.size() > 1) encoded = Bytes(encode_event(*event));
    for (const auto& delivery : deliveries) {
      auto it = watching_.find(delivery.token);
      if (it == watching_.end()) continue;
      const Watching watching = it->second;
      replies_.add(watching.call, Reply{0, event, watching.etcd_index, at.applied.value(), at.term.value(), false, delivery.last, encoded});
      if (delivery.last) {
        watch_of_call_.erase({watching.call.sink, watching.call.token});
        watching_.erase(it);
      }
    }
  }
}

void Requests::watch(const V2Watch& request, StateMachine& machine, const RaftPosition& at) {
  const uint64_t token = next_watch_++;
  const uint64_t index = machine.tree().index();
  auto added = hub_.add(token, request.request, machine.tree().history(), index);
  if (auto* error = std::get_if<v2::Error>(&added)) return answer(request.call, *error, index, at);
  auto& started = std::get<v2::WatcherHub::Started>(added);
  replies_.add(request.call, Reply{0, std::monostate{}, index, at.applied.value(), at.term.value(), true, false, {}});
  for (size_t i = 0; i < started.events.size(); ++i) {
    const bool final = !started.registered && i + 1 == started.events.size();
    replies_.add(request.call, Reply{0, started.events[i], index, at.applied.value(), at.term.value(), false, final, {}});
  }
  if (!started.registered) return;
  watching_[token] = {request.call, index};
  watch_of_call_[{request.call.sink, request.call.token}] = token;
}

void Requests::cancel_v2(Call call) {
  rounds_.cancel(call);
  v3_.long_reads().cancel(call);
  auto it = watch_of_call_.find({call.sink, call.token});
  if (it == watch_of_call_.end()) return;
  hub_.cancel(it->second);
  watching_.erase(it->second);
  watch_of_call_.erase(it);
}

void Requests::cancel_v3(const CancelCall& gone, Instant now) {
  const Call call = gone.call;
  v3_.caller_gone(call);
  desk_.cancel(call);
  renewals_.cancel(call);
  rally_.cancel(call, now, gone.given_up ? AgentLiveness::End::kGivenUp : AgentLiveness::End::kBroken);
  rounds_.cancel(call);
}

void Requests::state_replaced(const StateMachine& machine, Instant now, const RaftPosition& at) {
  const uint64_t index = machine.tree().index();
  for (uint64_t token : hub_.end_all()) {
    auto it = watching_.find(token);
    if (it == watching_.end()) continue;
    answer(it->second.call, v2::WatcherHub::cleared_by_recovery(index), index, at);
  }
  watching_.clear();
  watch_of_call_.clear();
  v3_.state_replaced(machine, now, at);
  rally_.state_replaced(machine, now, at);
  proposals_.finish_if([&](uint64_t sequence) { return machine.sessions().was_applied(self_, incarnation(), sequence); },
                       [&](const Proposals::Waiter& waiter) {
                         if (waiter.kind == Proposals::Kind::kInternal) return;
                         if (waiter.kind == Proposals::Kind::kRenewals) return renewals_.applied(waiter.call.token, machine, at);
                         if (waiter.kind == Proposals::Kind::kRally) rally_.cancel(waiter.call, now, AgentLiveness::End::kGivenUp);
                         if (waiter.kind == Proposals::Kind::kV3) v3_.cancel(waiter.call);
                         replies_.fail(waiter.call, Status::outcome_unknown("the write was applied, but its answer was lost with a snapshot; read the key again"), at);
                       });
}

void Requests::expire(Instant now, const RaftPosition& at) {
  renewals_.tick(now);
  v3_.retry_paused();
  if (RALLY_SERVER_BUG(kDeadlinesForgotten)) return;
  proposals_.expire(now, [&](const Proposals::Waiter& waiter, bool proposed) {
    proposed &= !RALLY_SERVER_BUG(kUnknownIsUnavailable);
    if (waiter.kind == Proposals::Kind::kInternal) return false;
    ++writes_failed_;
    if (waiter.kind == Proposals::Kind::kRenewals) return renewals_.failed(waiter.call.token, at), false;
    if (waiter.kind == Proposals::Kind::kV3) {
      const bool goes_on = v3_.caller_gone(waiter.call) && proposed;
      if (!goes_on) v3_.cancel(waiter.call);
      // Not executed for certain: a client may try again. Else it may still be (etcd's own text for both).
      replies_.fail(waiter.call, proposed ? Status::outcome_unknown("etcdserver: request timed out") : Status::unavailable("etcdserver: request timed out"), at);
      return goes_on;
    }
    if (waiter.kind == Proposals::Kind::kRally) rally_.cancel(waiter.call, now, AgentLiveness::End::kGivenUp);
    replies_.fail(waiter.call, proposed ? Status::outcome_unknown("the cluster did not answer in time; the write may still be executed")
                                        : Status::unavailable("no leader took the write; it has not been executed"), at);
    return false;
  });
  for (Reading& reading : rounds_.take_expired(now)) {
    ++reads_failed_;
    if (std::holds_alternative<LeaseCoordinator::Pending>(reading.what)) continue;  // the desk has its own deadline
    if (auto* question = std::get_if<RallyRequests::Question>(&reading.what)) {
      rally_.unanswered(*question, now, at);
      continue;
    }
    const bool v3 = std::holds_alternative<V3Read>(reading.what) || std::holds_alternative<V3KeepAlive>(reading.what);
    replies_.fail(reading.call, Status::unavailable(v3 ? "etcdserver: request timed out" : "no leader answered in time; nothing was changed"), at);
  }
  desk_.expire(now, at);
  rally_.expire(now, at);
}

void Requests::tick(const StateMachine& machine, Instant now, const RaftPosition& at) {
  expire(now, at);
  rounds_.retry(now, limits_.retry_after);
  v3_.tick(machine, now, at);
}

void Requests::answer(Call call, v2::Outcome outcome, uint64_t fallback_index, const RaftPosition& at) {
  Reply out;
  if (auto* event = std::get_if<v2::EventPtr>(&outcome)) {
    out.etcd_index = (*event)->etcd_index != 0 ? (*event)->etcd_index : fallback_index;
    out.body = std::move(*event);
  } else {
    out.etcd_index = std::get<v2::Error>(outcome).index;
    out.body = std::move(std::get<v2::Error>(outcome));
  }
  out.raft_index = at.applied.value();
  out.raft_term = at.term.value();
  replies_.add(call, std::move(out));
}

void Requests::flush() {
  v3_.long_reads().end_turn();
  v3_.collect();
  replies_.flush();
}

}  // namespace rallypoint::server
