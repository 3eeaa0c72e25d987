#include "server/clients/api/v3/failover.h"

#include <algorithm>

#include "raft/base/movable.h"
#include "raft/base/reason.h"
#include "server/clients/api/v3/validate.h"
#include "server/common/protocol/errors.h"

namespace rallypoint::server::v3 {
namespace {

/// The Go client gives a call up after so many tries.
constexpr int64_t kGoTries = 100;

template <class... Requests>
bool takes_one_of(const RpcMethod& method) {
  return ((method.request == Requests::descriptor()) || ...);
}

bool is_serializable_read(const RpcMethod& method, std::string_view message) {
  const auto size = static_cast<int>(message.size());
  if (etcdserverpb::RangeRequest range; takes_one_of<etcdserverpb::RangeRequest>(method))
    return range.ParseFromArray(message.data(), size) && range.serializable();
  etcdserverpb::TxnRequest txn;
  return takes_one_of<etcdserverpb::TxnRequest>(method) && txn.ParseFromArray(message.data(), size) &&
         reads_only(txn) && is_serializable(txn);
}

}  // namespace

Failover failover_of(const Rpc& rpc) {
  if (!rpc.metadata(kMovableMetadata).empty()) return Failover::kOwn;
  return rpc.metadata("client-api-version").empty() ? Failover::kNone : Failover::kEtcdGo;
}

bool is_like_stopped_etcd(ServiceState state) {
  return state.freshness == Freshness::kNoData ||
         (state.freshness == Freshness::kNoRoom && !state.has_leader);
}

Failover failover_of(const Rpc& rpc, ServiceState state) {
  const bool hears_no_leader = !state.has_leader && !is_like_stopped_etcd(state);
  return hears_no_leader && rpc.metadata("hasleader") == "true" ? Failover::kNone : failover_of(rpc);
}

bool is_refused(Failover client, const RpcMethod& method, std::string_view message, Freshness freshness) {
  namespace etcd = etcdserverpb;
  if (client == Failover::kNone) return false;
  // The node loop decides on these, because it knows the agents (server/training/calls/rally_requests.h).
  if (method.path.starts_with("/rallypoint.")) return false;
  if (takes_one_of<etcd::StatusRequest, etcd::MemberListRequest, etcd::SnapshotRequest>(method)) return false;
  // A member of etcd accepts no connection before it has its data.
  if (freshness == Freshness::kNoData) return true;
  // The Go client would not repeat a refused RangeStream or Observe.
  if (client == Failover::kEtcdGo && method.server_streams) return takes_one_of<etcd::WatchRequest>(method);
  const bool is_about_member =
      method.path.starts_with("/etcdserverpb.Cluster/") ||
      takes_one_of<etcd::DefragmentRequest, etcd::HashRequest, etcd::HashKVRequest, etcd::MoveLeaderRequest>(
          method);
  return !is_about_member && !takes_one_of<etcd::LeaseKeepAliveRequest>(method) &&
         !is_serializable_read(method, message);
}

void divert_renewals(Rpc& rpc) {
  const ReturningCalls* calls = rpc.returning_calls();
  if (calls == nullptr || failover_of(rpc) != Failover::kEtcdGo || !rpc.backend().service_state().sends_away)
    return;
  // The client logs in before each stream, so a token shows that some member serves it.
  if (!rpc.metadata("token").empty() || !calls->has_call_without_member(rpc.now())) rpc.divert_client();
}

Duration patience_of_go_client(const RpcMethod& method, Duration time_left, Duration request_timeout) {
  namespace etcd = etcdserverpb;
  if (time_left.us != 0) return time_left;
  const bool is_repeated_after_timeout =
      method.path.starts_with("/etcdserverpb.Lease/") ||
      takes_one_of<etcd::RangeRequest, etcd::AlarmRequest, etcd::AuthUserListRequest,
                   etcd::AuthUserGetRequest, etcd::AuthRoleListRequest, etcd::AuthRoleGetRequest>(method);
  return is_repeated_after_timeout ? Duration{kGoTries * request_timeout.us} : request_timeout;
}

Duration hold_without_data(const ReturningCalls::Try& call, Duration time_left, bool has_leader) {
  // With one endpoint, a call waits for the data for most of its time. With more, it loses a hundredth of
  // that.
  const Duration pause =
      std::clamp(Duration{time_left.us / kGoTries}, ReturningCalls::kShortestHold, Duration::millis(250));
  // In an outage, the other members hold the call too, and quick refusals here would use up its tries.
  const bool may_be_held_elsewhere = !has_leader && !call.has_no_other_member();
  return may_be_held_elsewhere ? std::max(pause, call.hold) : pause;
}

int64_t revision_named_in(const RpcMethod& method, std::string_view message) {
  const auto size = static_cast<int>(message.size());
  if (etcdserverpb::WatchRequest watch; takes_one_of<etcdserverpb::WatchRequest>(method))
    return watch.ParseFromArray(message.data(), size) ? watch.create_request().start_revision() : 0;
  etcdserverpb::RangeRequest range;
  if (!takes_one_of<etcdserverpb::RangeRequest>(method) || !range.ParseFromArray(message.data(), size))
    return 0;
  return std::max(range.revision(), range.max_create_revision());
}

/// See isSafeRetryMutableRPC in etcd's client/v3/retry.go. The text is one of gRPC's.
Status with_text_for_repetition(const Status& error) {
  return {Code::kUnavailable, "there is no connection available", error.reason()};
}

Status unexecuted_error(Failover client, Freshness freshness, bool is_repeated) {
  const Status error = freshness == Freshness::kNoData
                           ? Status(Code::kUnavailable, kNoClusterDataText, Reason::kNoClusterData)
                           : not_current_error(freshness);
  return client != Failover::kEtcdGo || is_repeated ? error : with_text_for_repetition(error);
}

}  // namespace rallypoint::server::v3
