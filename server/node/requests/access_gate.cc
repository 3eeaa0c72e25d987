#include "server/node/requests/access_gate.h"

#include <algorithm>
#include <utility>
#include <variant>

#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "server/node/requests/access_checks.h"

namespace rallypoint::server {
namespace {

bool is_v3_write_of(V3WriteKind kind, const Request& request) {
  const auto* write = std::get_if<V3Write>(&request);
  return write != nullptr && write->kind == kind;
}

bool lacks_cluster_version(const Request& request, const StateMachine& machine) {
  return machine.cluster_version() < since::kAuthentication && is_v3_write_of(V3WriteKind::kAuth, request);
}

bool is_needless_run_token(const Request& request, const StateMachine& machine) {
  return !machine.auth().policy().enabled && is_v3_write_of(V3WriteKind::kRunToken, request);
}

bool is_checked_at_read_index(const Request& request) {
  if (RALLY_SERVER_BUG(kReadsCheckedEarly)) return false;
  if (const auto* read = std::get_if<V3Read>(&request)) return read->linearizable;
  if (const auto* read = std::get_if<V2Read>(&request)) return read->linearizable;
  return std::holds_alternative<V3KeepAlive>(request);
}

/// Status is not among these, because operators need it most when a member cannot serve.
bool is_answered_from_own_state(const Request& request) {
  if (const auto* read = std::get_if<V3Read>(&request))
    return !read->linearizable && read->kind != V3Read::Kind::kStatus &&
           read->kind != V3Read::Kind::kInspectMember;
  if (const auto* read = std::get_if<V2Read>(&request)) return !read->linearizable;
  return std::holds_alternative<V2Watch>(request) || std::holds_alternative<V3WatchMessage>(request) ||
         std::holds_alternative<V3Snapshot>(request);
}

/// A watch may start before a new cluster has its first leader. It misses nothing, because no event exists
/// yet. A member that knows that it joins a running cluster has no voters in its first membership.
bool is_watch_before_founding(const Request& request, const StateMachine& machine) {
  const raft::SnapshotMeta& applied = machine.applied();
  return applied.index.is_zero() && !applied.membership.voters.empty() &&
         (std::holds_alternative<V2Watch>(request) || std::holds_alternative<V3WatchMessage>(request));
}

/// What a waiting request takes in memory besides its message.
constexpr size_t kGatedRequestOverhead = 1024;

template <class AnyRequest>
Duration client_timeout_of(const AnyRequest& request) {
  if constexpr (requires { request.timeout; }) return request.timeout;
  return {};
}

/// Corrects the durations in a request, which count from its arrival. 0 means that there is none.
template <class AnyRequest>
void account_for_wait(AnyRequest& request, [[maybe_unused]] Duration waited) {
  if constexpr (requires { request.timeout; }) {
    if (request.timeout.us > 0) request.timeout.us = std::max<int64_t>(1, request.timeout.us - waited.us);
  }
  if constexpr (requires { request.session; }) {
    if (request.session.first_sent.us > 0) request.session.first_sent.us += waited.us;
  }
}

}  // namespace

bool AccessGate::admit(Request& request, const RequestContext& context) {
  if (!must_wait(request, context.machine)) return true;
  wait(std::move(request), context);
  return false;
}

bool AccessGate::must_wait(const Request& request, const StateMachine& machine) {
  if (is_checked_at_read_index(request)) return false;
  if (std::holds_alternative<ChangeMember>(request)) return true;
  if (waits_for_readiness(request) && !is_watch_before_founding(request, machine)) return true;
  if (lacks_cluster_version(request, machine) || is_needless_run_token(request, machine)) return true;
  // Clients match the responses of a watch stream to its requests by their order.
  const auto* message = std::get_if<V3WatchMessage>(&request);
  if (message != nullptr && waiting_.find_call(message->call) != waiting_.end()) return true;
  return machine.auth().policy().enabled && !check_access(request, machine).is_ok();
}

bool AccessGate::waits_for_readiness(const Request& request) const {
  return !readiness_.is_ready() && is_answered_from_own_state(request);
}

void AccessGate::wait(Request&& request, const RequestContext& context) {
  const Call call = std::visit([](const auto& any) { return any.call; }, request);
  // The transport charges all messages but those of a stream.
  const auto* watch = std::get_if<V3WatchMessage>(&request);
  const size_t bytes = kGatedRequestOverhead + (watch != nullptr ? watch->message->ByteSizeLong() : 0);
  if (!call.account.admits(Pool::kWaiting, bytes) || RALLY_SERVER_BUG(kStaleRefusal)) {
    Status status = check_access(request, context.machine);
    // Other allowed requests still wait. The limit on open calls bounds them.
    if (status.is_ok() && watch != nullptr) status = Status::of(Reason::kTooManyRequests);
    if (!status.is_ok()) {
      cancel(call);
      return queues_.replies.fail(call, std::move(status), context.at);
    }
  }
  const Duration timeout = std::visit([](const auto& any) { return client_timeout_of(any); }, request);
  Instant deadline = std::min(v3_.deadline(timeout, context.now), v3_.deadline({}, context.now));
  if (waits_for_readiness(request) && readiness_.state() == Readiness::State::kWithoutData)
    deadline = std::min(deadline, context.now + kDataWaitMax);
  const uint64_t id =
      waiting_.add({call, deadline, context.now, {call.account, Pool::kWaiting, bytes}, std::move(request)});
  queues_.reads.add({call, WaitingRead::GatedRequestId{id}, deadline});
}

std::optional<Request> AccessGate::execute_read(uint64_t id, const RequestContext& context) {
  const auto it = waiting_.find(id);
  if (it == waiting_.end()) return std::nullopt;
  const Duration waited = context.now - it->second.arrived;
  if (lacks_cluster_version(it->second.request, context.machine) && waited < kVersionWaitMax) {
    queues_.reads.add({it->second.call, WaitingRead::GatedRequestId{id}, it->second.deadline},
                      /*is_poll=*/true);
    return std::nullopt;
  }
  Waiting waiting = waiting_.take(it);
  if (answer_here(waiting, context)) return std::nullopt;
  std::visit([&](auto& any) { account_for_wait(any, waited); }, waiting.request);
  return std::move(waiting.request);
}

bool AccessGate::answer_here(const Waiting& waiting, const RequestContext& context) {
  if (is_needless_run_token(waiting.request, context.machine)) {
    queues_.replies.add(waiting.call, Bytes());
    return true;
  }
  Status status = check_access(waiting.request, context.machine);
  if (lacks_cluster_version(waiting.request, context.machine))
    status = Status::failed_precondition(
                 "rallypoint: users and roles need cluster version 4.0, but the cluster has " +
                 text_of(context.machine.cluster_version()) +
                 "; start all members with this release, and cancel any downgrade")
                 .with_reason(Reason::kClusterVersionTooLow);
  if (status.is_ok()) return false;
  if (std::holds_alternative<V3WatchMessage>(waiting.request)) {
    v3_.refuse_watch(waiting.call, status, context);
  } else {
    queues_.replies.fail(waiting.call, std::move(status), context.at);
  }
  return true;
}

void AccessGate::time_out(uint64_t id, const RaftPosition& at) {
  const auto it = waiting_.find(id);
  if (it == waiting_.end()) return;  // An earlier message of the stream has timed out.
  const Call call = it->second.call;
  Status status = waits_for_readiness(it->second.request)
                      ? readiness_.refusal()
                      : Status::unavailable("etcdserver: request timed out");
  cancel(call);
  queues_.replies.fail(call, std::move(status), at);
}

}  // namespace rallypoint::server
