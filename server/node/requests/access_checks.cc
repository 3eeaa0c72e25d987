#include "server/node/requests/access_checks.h"

#include <variant>

#include "server/node/requests/inspect_reads.h"
#include "server/state/access_rules.h"

namespace rallypoint::server {
namespace {

class AccessVisitor {
 public:
  explicit AccessVisitor(const StateMachine& machine) : machine_(machine), policy_(machine.auth().policy()) {}

  Status operator()(const V2Write& write) const { return rules(write.call).check(write.request); }
  Status operator()(const V2Read& read) const { return rules(read.call).check(read.request); }
  Status operator()(const V2Watch& watch) const { return rules(watch.call).check(watch.request); }
  Status operator()(const V3KeepAlive& renewal) const {
    return rules(renewal.call).check_lease(renewal.lease);
  }
  Status operator()(const RallyCall& call) const {
    return rules(call.call).check_rally(call.kind, call.message.view());
  }

  Status operator()(const V3Write& write) const {
    if (policy_.allows_everything(write.call.caller)) return Status::ok();  // without parsing
    return rules(write.call).check_v3_write(write.kind, write.message.view());
  }

  Status operator()(const V3Read& read) const {
    using enum V3Read::Kind;
    switch (read.kind) {
      case kRange:
      case kRangeStream:
        return check_as<etcdserverpb::RangeRequest>(read);
      case kTxn:
        return check_as<etcdserverpb::TxnRequest>(read);
      case kLeaseTimeToLive:
        return check_as<etcdserverpb::LeaseTimeToLiveRequest>(read);
      case kLeaseLeases:
        return policy_.check_user(read.call.caller);
      case kInspect:
      case kInspectMember:
        return check_inspection(*read.message, read.call.caller, policy_);
      case kAlarms:
      case kMemberList:
      case kStatus:
        return policy_.check_authenticated(read.call.caller);
      case kAuthBarrier:
        return Status::ok();
      case kHash:
      case kHashKv:
        break;
    }
    return policy_.check_root(read.call.caller);
  }

  Status operator()(const V3WatchMessage& message) const {
    const auto& request = static_cast<const etcdserverpb::WatchRequest&>(*message.message);
    if (!request.has_create_request()) return Status::ok();
    const etcdserverpb::WatchCreateRequest& create = request.create_request();
    // For the watch hub an empty key means the lowest key.
    const std::string_view key =
        create.key().empty() ? std::string_view("\0", 1) : std::string_view(create.key());
    return policy_.check_range(message.call.caller, auth::Access::kRead, key, create.range_end());
  }

  Status operator()(const ChangeMember& change) const { return policy_.check_root(change.call.caller); }
  Status operator()(const V3Snapshot& request) const { return policy_.check_root(request.call.caller); }
  Status operator()(const V3MoveLeader& request) const { return policy_.check_root(request.call.caller); }
  Status operator()(const V3Defragment& request) const { return policy_.check_root(request.call.caller); }

  // These only control a call that was checked.
  Status operator()(const CancelWatch&) const { return Status::ok(); }
  Status operator()(const CancelCall&) const { return Status::ok(); }
  Status operator()(const V3WatchFlow&) const { return Status::ok(); }
  Status operator()(const V3More&) const { return Status::ok(); }

  Status operator()(WaitingRead::ServiceRead) const { return Status::ok(); }
  Status operator()(WaitingRead::LeaseQuestionId) const { return Status::ok(); }
  Status operator()(WaitingRead::GatedRequestId) const { return Status::ok(); }
  Status operator()(WaitingRead::FreshnessProbe) const { return Status::ok(); }

 private:
  [[nodiscard]] AccessRules rules(const Call& call) const { return {machine_, call.caller}; }
  template <class Message>
  [[nodiscard]] Status check_as(const V3Read& read) const {
    return rules(read.call).check(static_cast<const Message&>(*read.message));
  }

  const StateMachine& machine_;
  const auth::Policy& policy_;
};

}  // namespace

Status check_access(const Request& request, const StateMachine& machine) {
  return machine.auth().policy().enabled ? std::visit(AccessVisitor(machine), request) : Status::ok();
}

Status check_access(const WaitingRead& read, const StateMachine& machine) {
  return machine.auth().policy().enabled ? std::visit(AccessVisitor(machine), read.request) : Status::ok();
}

std::string cancel_reason_of(const Status& refusal) {
  return std::string("rpc error: code = ") + code_name(refusal.code()) + " desc = " + refusal.message();
}

bool PolicyChange::may_restrict(auth::Caller caller) const {
  if (after.allows_everything(caller)) return false;
  const auth::Principal* was = before.find(caller);
  const auth::Principal* is = after.find(caller);
  return !before.enabled || was == nullptr || is == nullptr ||
         !after.has_same_rights(*is->user, before, *was->user);
}

}  // namespace rallypoint::server
