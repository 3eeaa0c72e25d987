#include "server/state/access_rules.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include "raft/base/server_bug.h"
#include "server/state/v2_command.h"

namespace rallypoint::server {

/// The other fields may be large, so they are skipped. As in protobuf's parser, the last occurrence counts.
std::string run_named_by(std::string_view request) {
  using google::protobuf::internal::WireFormatLite;
  google::protobuf::io::CodedInputStream in(reinterpret_cast<const uint8_t*>(request.data()),
                                            static_cast<int>(request.size()));
  std::string run;
  for (uint32_t tag = in.ReadTag(); tag != 0; tag = in.ReadTag()) {
    const bool is_run = tag == WireFormatLite::MakeTag(1, WireFormatLite::WIRETYPE_LENGTH_DELIMITED);
    if (!(is_run ? WireFormatLite::ReadBytes(&in, &run) : WireFormatLite::SkipField(&in, tag))) return {};
  }
  return run;
}

Status AccessRules::check_command(const pb::Command& command) const {
  if (policy_.allows_everything(caller_) || RALLY_SERVER_BUG(kWritesUnchecked)) return Status::ok();
  switch (command.body_case()) {
    case pb::Command::kV3Write:
      return check_v3_write(static_cast<V3WriteKind>(command.v3_write().kind()),
                            command.v3_write().request());
    case pb::Command::kRallyWrite:
      return machine_.service().check_access(caller_, service::Kind{command.rally_write().kind()},
                                             command.rally_write().request(), /*is_in_log=*/true);
    case pb::Command::kV2Write: {
      const auto request = from_proto(command.v2_write());
      return request ? check(*request) : policy_.refusal(caller_);
    }
    case pb::Command::kLeaseRenewals:  // a member proposes the renewals that it has checked as kMember
      break;
    case pb::Command::kRegisterNode:
    case pb::Command::kLeaseExpiry:
    case pb::Command::kLeaseCheckpoints:
    case pb::Command::kDigestReport:
    case pb::Command::kTimeMark:
    case pb::Command::kRefusedWrite:
    case pb::Command::BODY_NOT_SET:
      return Status::ok();
  }
  return policy_.refusal(caller_);
}

template <class Message>
Status AccessRules::parse_and_check(std::string_view request) const {
  Message message;
  return message.ParseFromArray(request.data(), static_cast<int>(request.size()))
             ? check(message)
             : policy_.check_root(caller_);
}

Status AccessRules::check_v3_write(V3WriteKind kind, std::string_view request) const {
  switch (kind) {
    case V3WriteKind::kPut:
      return parse_and_check<etcdserverpb::PutRequest>(request);
    case V3WriteKind::kDeleteRange:
      return parse_and_check<etcdserverpb::DeleteRangeRequest>(request);
    case V3WriteKind::kTxn:
      return parse_and_check<etcdserverpb::TxnRequest>(request);
    case V3WriteKind::kLeaseRevoke:
      return parse_and_check<etcdserverpb::LeaseRevokeRequest>(request);
    case V3WriteKind::kLeaseGrant:
      return policy_.check_user(caller_);
    case V3WriteKind::kRunToken:
      return policy_.check_run(caller_, auth::Access::kReadWrite, run_named_by(request));
    default:
      return policy_.check_root(caller_);
  }
}

Status AccessRules::check(const etcdserverpb::RangeRequest& request) const {
  return policy_.check_range(caller_, auth::Access::kRead, request.key(), request.range_end());
}

Status AccessRules::check(const etcdserverpb::PutRequest& request) const {
  if (request.lease() != 0) RALLY_RETURN_IF_ERROR(check_lease(request.lease()));
  return policy_.check_range(caller_, request.prev_kv() ? auth::Access::kReadWrite : auth::Access::kWrite,
                             request.key());
}

Status AccessRules::check(const etcdserverpb::DeleteRangeRequest& request) const {
  return policy_.check_range(caller_, request.prev_kv() ? auth::Access::kReadWrite : auth::Access::kWrite,
                             request.key(), request.range_end());
}

Status AccessRules::check(const etcdserverpb::TxnRequest& request) const {
  for (const etcdserverpb::Compare& compare : request.compare())
    RALLY_RETURN_IF_ERROR(
        policy_.check_range(caller_, auth::Access::kRead, compare.key(), compare.range_end()));
  for (const auto* branch : {&request.success(), &request.failure()})
    for (const etcdserverpb::RequestOp& operation : *branch) RALLY_RETURN_IF_ERROR(check(operation));
  return policy_.check_user(caller_);
}

Status AccessRules::check(const etcdserverpb::RequestOp& operation) const {
  if (operation.has_request_range()) return check(operation.request_range());
  if (operation.has_request_put()) return check(operation.request_put());
  if (operation.has_request_delete_range()) return check(operation.request_delete_range());
  if (operation.has_request_txn())
    return RALLY_SERVER_BUG(kNestedTxnUnchecked) ? Status::ok() : check(operation.request_txn());
  return policy_.check_root(caller_);
}

Status AccessRules::check(const etcdserverpb::LeaseTimeToLiveRequest& request) const {
  if (policy_.allows_everything(caller_)) return Status::ok();
  RALLY_RETURN_IF_ERROR(policy_.check_user(caller_));
  const auto* keys = machine_.v3().lessor().find_keys(request.id());
  return allow_if(!request.keys() || keys == nullptr ||
                  policy_.rights_of(*policy_.principals.at(caller_).user)->read.covers_all(*keys));
}

Status AccessRules::check_lease(int64_t id) const {
  if (policy_.allows_everything(caller_)) return Status::ok();
  RALLY_RETURN_IF_ERROR(policy_.check_user(caller_));
  const auth::User& user = *policy_.principals.at(caller_).user;
  const lease::Lessor& lessor = machine_.v3().lessor();
  if (const auto* keys = lessor.find_keys(id))
    return allow_if(policy_.rights_of(user)->write.covers_all(*keys));
  // Without this rule, another user could attach a key first and so lock the owner out.
  const auto lease = lessor.find(id);
  return allow_if(!lease || lease->owner == 0 || auth::Caller{lease->owner} == user.id);
}

/// Every v2 write needs the right to read as well, because its answer or error shows the previous value.
Status AccessRules::check(const v2::WriteRequest& request) const {
  const bool reaches_below = request.dir || request.recursive ||
                             request.method == v2::WriteRequest::Method::kPost ||
                             machine_.tree().is_directory(request.path);
  return check_path(auth::Access::kReadWrite, request.path, reaches_below);
}

Status AccessRules::check(const v2::ReadRequest& request) const {
  return check_path(auth::Access::kRead, request.path,
                    request.recursive || machine_.tree().is_directory(request.path));
}

Status AccessRules::check(const v2::WatchRequest& request) const {
  return check_path(auth::Access::kRead, request.path, request.recursive);
}

Status AccessRules::check_path(auth::Access access, const std::string& path, bool reaches_below) const {
  if (!reaches_below && policy_.check_range(caller_, access, path).is_ok()) return Status::ok();
  const std::string stem = path == "/" ? "" : path;
  return policy_.check_range(caller_, access, stem + '/', stem + static_cast<char>('/' + 1));
}

Status AccessRules::check_rally(service::Kind kind, std::string_view request) const {
  if (policy_.allows_everything(caller_)) return Status::ok();
  return machine_.service().check_access(caller_, kind, request, /*is_in_log=*/false);
}

}  // namespace rallypoint::server
