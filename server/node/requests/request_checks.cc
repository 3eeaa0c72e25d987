#include "server/node/requests/request_checks.h"

#include <string>
#include <variant>

#include "raft/base/reason.h"
#include "server/common/protocol/errors.h"
#include "server/state/space_rules.h"

namespace rallypoint::server {
namespace {

Call& call_in(Request& request) {
  return std::visit([](auto& any) -> Call& { return any.call; }, request);
}

template <class AnyRequest>
size_t message_bytes_of(const AnyRequest& request) {
  size_t bytes = 0;
  if constexpr (requires { request.message.size(); }) bytes += request.message.size();
  if constexpr (std::is_same_v<AnyRequest, V3Read>)
    bytes += request.message ? request.message->ByteSizeLong() : 0;
  if constexpr (requires { request.request.path; }) bytes += request.request.path.size();
  if constexpr (requires { request.request.value; })
    bytes +=
        request.request.value.size() + (request.request.prev_value ? request.request.prev_value->size() : 0);
  return bytes;
}

Status check_waiting_pool(const Request& request, const Account& account) {
  if (!account.is_above_share(Pool::kWaiting) && account.excess(Pool::kWaiting) == 0) return Status::ok();
  const auto* rally = std::get_if<RallyCall>(&request);
  const size_t bytes = std::visit([](const auto& any) { return message_bytes_of(any); }, request);
  if (account.admits(Pool::kWaiting, bytes) || (rally && rally->has_waited_for_memory)) return Status::ok();
  // The number of open calls bounds small reads. Writes stay when their calls end.
  const bool is_write =
      rally ? rally->logged
            : std::holds_alternative<V2Write>(request) || std::holds_alternative<V3Write>(request);
  if (!is_write && bytes < MemoryPlan::kSmallRequestBytes) return Status::ok();
  // The service's clients retry after Unavailable, and exit after any other code.
  return rally ? Status::unavailable("too many writes wait for a majority")
               : Status::of(Reason::kTooManyRequests);
}

bool needs_leader(const Request& request) {
  if (const auto* read = std::get_if<V3Read>(&request)) return read->linearizable;
  return std::holds_alternative<V3Write>(request) || std::holds_alternative<V3KeepAlive>(request) ||
         std::holds_alternative<V2Read>(request) || std::holds_alternative<V2Write>(request) ||
         std::holds_alternative<RallyCall>(request);
}

Status v3_shortage_error(const V3Write& write, const DiskRoom::Shortage& shortage) {
  if (shortage.adds_rows || shortage.deleted_keys == 0) return Status::of(Reason::kNoSpace);
  const std::string cause =
      "rallypoint: the disks are full, and a delete takes space until it is compacted; ";
  if (shortage.deletable_keys == 0)
    return Status::resource_exhausted(
        cause +
        "run 'rallypoint compact REVISION', or free space on the disks that 'rallypoint status' names");
  const char* const keys =
      write.kind == V3WriteKind::kLeaseRevoke ? " keys of this lease" : " keys with a longer prefix";
  return Status::resource_exhausted(cause + "delete at most " + std::to_string(shortage.deletable_keys) +
                                    keys + ", run 'rallypoint compact REVISION', and go on");
}

Status shortage_error(const Request& request, const DiskRoom::Shortage& shortage) {
  if (const auto* write = std::get_if<V3Write>(&request)) return v3_shortage_error(*write, shortage);
  std::string text = kFullDisksText;
  if (std::holds_alternative<V2Write>(request) && shortage.deleted_keys > 1)
    text += "; a delete takes space at first, so delete at most " + std::to_string(shortage.deletable_keys) +
            " keys at a time";
  return Status::resource_exhausted(text).with_reason(Reason::kNoSpace);
}

}  // namespace

bool RequestChecks::pass(Request& request, const RequestContext& context, bool has_waited) {
  Call& call = call_in(request);
  Status status = has_waited ? Status::ok() : check_waiting_pool(request, call.account);
  if (status.is_ok() && !has_waited && !parts_.gate.admit(request, context)) return false;
  if (const auth::Policy& policy = context.machine.auth().policy(); policy.enabled)
    call.user = policy.user_id_of(call.caller);
  const WriteFacts facts(request, context.machine);
  if (status.is_ok()) status = check_member(request, context.machine);
  if (status.is_ok()) status = check_crashes(request);
  if (status.is_ok()) status = check_disks(request, facts);
  if (status.is_ok()) status = check_quota(request, facts, context);
  if (status.is_ok()) return true;

  if (std::holds_alternative<V2Write>(request) && status.reason() == Reason::kNoSpace) {
    const v2::Error error{v2::kNoSpaceCode, status.message(), context.machine.tree().index()};
    parts_.v2.write_applied(call, error, context);
  } else {
    parts_.queues.replies.fail(call, std::move(status), context.at);
  }
  return false;
}

/// Such a member would let the call wait until an operator acts.
Status RequestChecks::check_member(const Request& request, const StateMachine& machine) const {
  const bool lacks_room = parts_.freshness.state().freshness == Freshness::kNoRoom;
  if ((!lacks_room && !is_outside_) || !needs_leader(request)) return Status::ok();
  const auto* renewal = std::get_if<V3KeepAlive>(&request);
  if (renewal != nullptr && is_relayed(*renewal, parts_.freshness, machine)) return Status::ok();
  return lacks_room ? v3::waiting_for_room_error() : parts_.readiness.refusal();
}

Status RequestChecks::check_crashes(const Request& request) const {
  const auto* call = std::get_if<RallyCall>(&request);
  if (call == nullptr || guard_ == nullptr ||
      !guard_->refuses(static_cast<uint32_t>(call->kind), call->message.view()))
    return Status::ok();
  return {Code::kInternal,
          "this request crashed the servers when it was applied, so it is refused; report it with the file "
          "'crashes' of a data directory"};
}

/// An entry that is refused in the log has already taken space.
Status RequestChecks::check_disks(const Request& request, const WriteFacts& facts) const {
  if (disks_ == nullptr) return Status::ok();
  const auto shortage = disks_->stops_growth() && facts.adds_data()
                            ? std::optional(DiskRoom::Shortage{.adds_rows = true})
                            : disks_->find_shortage(request);
  return !shortage || facts.may_be_retry() ? Status::ok() : shortage_error(request, *shortage);
}

Status RequestChecks::check_quota(const Request& request, const WriteFacts& facts,
                                  const RequestContext& context) {
  const auto* write = std::get_if<V3Write>(&request);
  if (write == nullptr) return Status::ok();
  const StateMachine& machine = context.machine;
  const auto bytes = static_cast<int64_t>(write->message.size());
  if (machine.v3().keyspace().has_room(bytes, parts_.v3.quota_bytes()) || !facts.adds_data())
    return Status::ok();
  // A put that its own quota refuses must not raise the alarm for everybody.
  const bool may_have_quota = write->kind != V3WriteKind::kLeaseGrant && !machine.quotas().all().empty();
  const bool is_checked_in_log = machine.cluster_version() >= since::kQuotas;
  if (is_checked_in_log && (facts.may_be_retry() || may_have_quota)) return Status::ok();
  // Below version 5, it is the alarm that refuses a retry without a kept answer.
  parts_.v3.writes().raise_quota_alarm(context);
  return facts.may_be_retry() ? Status::ok() : Status::of(Reason::kNoSpace);
}

bool is_relayed(const V3KeepAlive& renewal, const FreshnessTracker& freshness, const StateMachine& machine) {
  return renewal.may_be_relayed && freshness.is_lagging() && freshness.state().has_leader &&
         machine.cluster_version() >= since::kRelayedRenewals;
}

}  // namespace rallypoint::server
