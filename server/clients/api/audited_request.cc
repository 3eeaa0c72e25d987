#include "server/clients/api/audited_request.h"

#include <utility>

#include "server/common/protocol/v2_json.h"

namespace rallypoint::server {
namespace {

constexpr const char* kUnknownOutcome = "Unknown";

}  // namespace

AuditedRequest::AuditedRequest(std::shared_ptr<AuditLog> log, WriteFollower& follower,
                               const Requester& requester, std::string action)
    : log_(std::move(log)), follower_(follower) {
  record.address = requester.peer().address;
  record.action = std::move(action);
  record.result = code_name(Code::kCancelled);
}

AuditedRequest::~AuditedRequest() {
  const bool has_client_left =
      record.result == code_name(Code::kCancelled) || record.result == code_name(Code::kDeadlineExceeded);
  if (has_timed_out_ || (has_client_left && !outcome_.empty())) record.result = outcome_;
  log_->add(record);
}

void AuditedRequest::set_user(const auth::Policy& policy, auth::Caller caller, const Admission& admission) {
  if (const auth::Principal* principal = policy.find(caller)) {
    record.user = principal->user->name;
    record.run_token = principal->run;
  } else {
    record.claimed = admission.claimed_user();
  }
}

void AuditedRequest::set_outcome(const Reply& reply) {
  const Code code = status_of(reply).code();
  has_timed_out_ = code == Code::kOutcomeUnknown;
  if (const auto* error = std::get_if<v2::Error>(&reply.body))
    outcome_ = std::to_string(http_status(*error));
  else if (const auto* event = std::get_if<v2::EventPtr>(&reply.body))
    outcome_ = std::to_string(http_status(**event));
  else
    outcome_ = has_timed_out_ ? kUnknownOutcome : code_name(code);
}

Call AuditedRequest::follow_write(Call call, bool may_wait) {
  outcome_ = kUnknownOutcome;
  return may_wait ? call : follower_.follow(call, shared_from_this());
}

Call WriteFollower::follow(Call call, std::shared_ptr<AuditedRequest> request) {
  const std::lock_guard lock(mutex_);
  Sink& sink = sinks_.try_emplace(call.sink, *call.sink).first->second;
  const std::lock_guard sink_lock(sink.mutex);
  if (sink.writes.size() >= kWritesMax) return call;
  sink.writes[call.token] = std::move(request);
  return {&sink, call.token, call.caller, call.account};
}

void WriteFollower::give_up() {
  const std::lock_guard lock(mutex_);
  for (auto& [loop, sink] : sinks_) {
    const std::lock_guard sink_lock(sink.mutex);
    sink.writes.clear();
  }
}

void WriteFollower::Sink::deliver(std::vector<Reply>&& replies) {
  {
    const std::lock_guard lock(mutex);
    for (const Reply& reply : replies)
      if (const auto write = writes.extract(reply.token)) write.mapped()->set_outcome(reply);
  }
  loop.deliver(std::move(replies));
}

}  // namespace rallypoint::server
