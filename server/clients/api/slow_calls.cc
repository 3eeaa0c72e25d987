#include "server/clients/api/slow_calls.h"

#include <algorithm>

#include "server/clients/auth/authenticator.h"
#include "server/common/obs/slow_log.h"
#include "server/common/protocol/v2_json.h"

namespace rallypoint::server {
namespace {

/// An operator who starts one of these expects it to take long.
constexpr std::string_view kLongMethods[] = {"/etcdserverpb.Maintenance/Defragment",
                                             "/rallypoint.v1.Doctor/Examine"};

bool waits_by_design(const RpcMethod& method) {
  return method.client_streams || method.server_streams || (method.held && !method.is_prompt) ||
         std::ranges::count(kLongMethods, method.path) != 0;
}

std::string requester_name(const Requester& requester, const Backend& backend) {
  const std::shared_ptr<const auth::Policy> policy = backend.auth_policy();
  const auth::Principal* principal = policy != nullptr ? policy->find(requester.caller()) : nullptr;
  return principal != nullptr ? principal->user->name : "";
}

void log_slow_call(const RpcMethod& method, const EndedCall& call, const Backend& backend) {
  SlowLog* const log = backend.slow_log.get();
  if (log == nullptr) return;
  const auto describe = [&] {
    return SlowRequest{std::string(method.path),
                       RequestSubject::of_message(*method.request, call.request_start),
                       call.request_bytes,
                       requester_name(*call.requester, backend),
                       call.requester->peer().address,
                       code_name(call.code)};
  };
  // As in etcd, the time of a read includes its wait for the leader.
  if ((call.is_range || call.is_read_only_txn) && call.took > log->apply_threshold)
    log->log_apply(call.at, call.took, call.is_read_only_txn ? "read-only txn " : "read-only range ",
                   describe);
  log->on_call_ended(call.at, call.took, {call.write.sink, call.write.token}, describe);
}

}  // namespace

void time_calls(RpcTable& table, const Backend& backend) {
  const SlowLog* const log = backend.slow_log.get();
  for (const std::unique_ptr<RpcMethod>& row : table.methods()) {
    if (waits_by_design(*row)) continue;
    row->counts->slow_after =
        log != nullptr ? std::min(log->apply_threshold, log->request_threshold) : Duration();
    row->counts->on_slow_call = [&method = *row, &backend](const EndedCall& call) {
      log_slow_call(method, call, backend);
    };
  }
}

void end_v2_timing(Responder& responder, const Reply& reply, const Backend& backend) {
  const Responder::Timing& timing = responder.timing;
  SlowLog* const log = backend.slow_log.get();
  if (log == nullptr || timing.began.us == 0) return;
  const Instant now = CountedCall::now();
  const Duration took = now - std::exchange(responder.timing.began, {});
  if (took <= std::min(log->apply_threshold, log->request_threshold)) return;
  log->on_call_ended(now, took, {timing.call.sink, timing.call.token}, [&] {
    constexpr std::string_view kPrefix = "/v2/keys";
    const auto* error = std::get_if<v2::Error>(&reply.body);
    return SlowRequest{
        std::string(timing.method).append(" ").append(kPrefix),
        RequestSubject::of_key(timing.path.substr(kPrefix.size())),
        timing.bytes,
        requester_name(responder, backend),
        responder.peer().address,
        error != nullptr ? std::to_string(http_status(*error)) : code_name(status_of(reply).code())};
  });
}

}  // namespace rallypoint::server
