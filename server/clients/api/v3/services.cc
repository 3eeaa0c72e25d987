#include "server/clients/api/v3/services.h"

#include <memory>
#include <vector>

#include "server/clients/api/v3/make.h"
#include "storage/etcd_api/election.pb.h"
#include "storage/etcd_api/health.pb.h"
#include "storage/etcd_api/lock.pb.h"
#include "storage/etcd_api/reflection.pb.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {
namespace {

namespace etcd = etcdserverpb;
using v3::Made;
using enum Permission;

/// kHeld has one answer, for which it may wait. kParts is one answer as a stream.
enum class Streams { kNone, kHeld, kParts, kServer, kBoth };

class Table {
 public:
  Table(RpcTable& table, const V3Settings& settings) : table_(table), settings_(std::make_shared<const V3Settings>(settings)) {}

  template <class Request, class Response>
  void add(std::string_view path, Streams streams, Permission permission, std::vector<std::string_view> gateway_paths,
           Made (*make)(Rpc&, const V3Settings&)) {
    add<Request, Response>(path, streams, permission, std::move(gateway_paths),
                           [make, settings = settings_](Rpc& rpc) { return make(rpc, *settings); });
  }
  template <class Request, class Response>
  void add_auth_change(std::string_view path, Permission permission, std::string_view gateway_path) {
    add<Request, Response>(path, Streams::kNone, permission, {gateway_path},
                           [](Rpc& rpc, const V3Settings& settings) { return v3::make_auth_change(rpc, settings, *Request::descriptor()); });
  }
  /// Health and reflection need to know which services there are.
  template <class Request, class Response>
  void add_about(std::string_view path, Streams streams, Permission permission, Made (*make)(Rpc&, const V3Settings&, const RpcTable&)) {
    add<Request, Response>(path, streams, permission, {},
                           [make, settings = settings_, &table = table_](Rpc& rpc) { return make(rpc, *settings, table); });
  }

 private:
  template <class Request, class Response>
  void add(std::string_view path, Streams streams, Permission permission, std::vector<std::string_view> gateway_paths,
           std::function<Made(Rpc&)> make) {
    RpcMethod method(permission);
    method.path = path;
    method.client_streams = streams == Streams::kBoth;
    method.server_streams = streams != Streams::kNone && streams != Streams::kHeld;
    method.is_finite = streams == Streams::kParts;
    method.held = streams == Streams::kHeld;
    method.gateway_paths = std::move(gateway_paths);
    method.request = Request::descriptor();
    method.response = Response::descriptor();
    method.make = std::move(make);
    table_.add(std::move(method));
  }

  RpcTable& table_;
  const std::shared_ptr<const V3Settings> settings_;  // shared with every method: as long-lived as the table
};

}  // namespace

void register_v3_services(RpcTable& table, const V3Settings& settings) {
  using enum Streams;
  Table t(table, settings);

  t.add<etcd::RangeRequest, etcd::RangeResponse>("/etcdserverpb.KV/Range", kNone, kKeys, {"/kv/range"}, v3::make_range);
  t.add<etcd::RangeRequest, etcd::RangeStreamResponse>("/etcdserverpb.KV/RangeStream", kParts, kKeys, {}, v3::make_range_stream);
  t.add<etcd::PutRequest, etcd::PutResponse>("/etcdserverpb.KV/Put", kNone, kKeys, {"/kv/put"}, v3::make_put);
  t.add<etcd::DeleteRangeRequest, etcd::DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", kNone, kKeys, {"/kv/deleterange"}, v3::make_delete_range);
  t.add<etcd::TxnRequest, etcd::TxnResponse>("/etcdserverpb.KV/Txn", kNone, kKeys, {"/kv/txn"}, v3::make_txn);
  t.add<etcd::CompactionRequest, etcd::CompactionResponse>("/etcdserverpb.KV/Compact", kNone, kRoot, {"/kv/compaction"}, v3::make_compact);

  t.add<etcd::WatchRequest, etcd::WatchResponse>("/etcdserverpb.Watch/Watch", kBoth, kKeys, {"/watch"}, v3::make_watch);

  t.add<etcd::LeaseGrantRequest, etcd::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", kNone, kUser, {"/lease/grant"}, v3::make_lease_grant);
  t.add<etcd::LeaseRevokeRequest, etcd::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", kNone, kKeys, {"/lease/revoke", "/kv/lease/revoke"}, v3::make_lease_revoke);
  t.add<etcd::LeaseKeepAliveRequest, etcd::LeaseKeepAliveResponse>("/etcdserverpb.Lease/LeaseKeepAlive", kBoth, kKeys, {"/lease/keepalive"}, v3::make_lease_keep_alive);
  t.add<etcd::LeaseTimeToLiveRequest, etcd::LeaseTimeToLiveResponse>("/etcdserverpb.Lease/LeaseTimeToLive", kNone, kKeys, {"/lease/timetolive", "/kv/lease/timetolive"}, v3::make_lease_time_to_live);
  t.add<etcd::LeaseLeasesRequest, etcd::LeaseLeasesResponse>("/etcdserverpb.Lease/LeaseLeases", kNone, kUser, {"/lease/leases", "/kv/lease/leases"}, v3::make_lease_leases);

  t.add<etcd::MemberListRequest, etcd::MemberListResponse>("/etcdserverpb.Cluster/MemberList", kNone, kAuthenticated, {"/cluster/member/list"}, v3::make_member_list);
  t.add<etcd::MemberAddRequest, etcd::MemberAddResponse>("/etcdserverpb.Cluster/MemberAdd", kNone, kRoot, {"/cluster/member/add"}, v3::make_member_add);
  t.add<etcd::MemberRemoveRequest, etcd::MemberRemoveResponse>("/etcdserverpb.Cluster/MemberRemove", kNone, kRoot, {"/cluster/member/remove"}, v3::make_member_remove);
  t.add<etcd::MemberUpdateRequest, etcd::MemberUpdateResponse>("/etcdserverpb.Cluster/MemberUpdate", kNone, kRoot, {"/cluster/member/update"}, v3::make_member_update);
  t.add<etcd::MemberPromoteRequest, etcd::MemberPromoteResponse>("/etcdserverpb.Cluster/MemberPromote", kNone, kRoot, {"/cluster/member/promote"}, v3::make_member_promote);

  // `etcdctl endpoint health` lists the alarms. The node lets only root change them.
  t.add<etcd::AlarmRequest, etcd::AlarmResponse>("/etcdserverpb.Maintenance/Alarm", kNone, kAuthenticated, {"/maintenance/alarm"}, v3::make_alarm);
  t.add<etcd::StatusRequest, etcd::StatusResponse>("/etcdserverpb.Maintenance/Status", kNone, kAuthenticated, {"/maintenance/status"}, v3::make_status);
  t.add<etcd::DefragmentRequest, etcd::DefragmentResponse>("/etcdserverpb.Maintenance/Defragment", kNone, kRoot, {"/maintenance/defragment"}, v3::make_defragment);
  t.add<etcd::HashRequest, etcd::HashResponse>("/etcdserverpb.Maintenance/Hash", kNone, kRoot, {"/maintenance/hash"}, v3::make_hash);
  t.add<etcd::HashKVRequest, etcd::HashKVResponse>("/etcdserverpb.Maintenance/HashKV", kNone, kRoot, {"/maintenance/hashkv"}, v3::make_hash_kv);
  t.add<etcd::SnapshotRequest, etcd::SnapshotResponse>("/etcdserverpb.Maintenance/Snapshot", kParts, kRoot, {"/maintenance/snapshot"}, v3::make_snapshot);
  t.add<etcd::MoveLeaderRequest, etcd::MoveLeaderResponse>("/etcdserverpb.Maintenance/MoveLeader", kNone, kRoot, {"/maintenance/transfer-leadership"}, v3::make_move_leader);
  t.add<etcd::DowngradeRequest, etcd::DowngradeResponse>("/etcdserverpb.Maintenance/Downgrade", kNone, kRoot, {"/maintenance/downgrade"}, v3::make_downgrade);

  t.add_auth_change<etcd::AuthEnableRequest, etcd::AuthEnableResponse>("/etcdserverpb.Auth/AuthEnable", kRoot, "/auth/enable");
  t.add_auth_change<etcd::AuthDisableRequest, etcd::AuthDisableResponse>("/etcdserverpb.Auth/AuthDisable", kRoot, "/auth/disable");
  t.add<etcd::AuthStatusRequest, etcd::AuthStatusResponse>("/etcdserverpb.Auth/AuthStatus", kNone, kOpen, {"/auth/status"}, v3::make_auth_status);
  t.add<etcd::AuthenticateRequest, etcd::AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", kNone, kOpen, {"/auth/authenticate"}, v3::make_authenticate);
  t.add_auth_change<etcd::AuthUserAddRequest, etcd::AuthUserAddResponse>("/etcdserverpb.Auth/UserAdd", kRoot, "/auth/user/add");
  t.add<etcd::AuthUserGetRequest, etcd::AuthUserGetResponse>("/etcdserverpb.Auth/UserGet", kNone, kUser, {"/auth/user/get"}, v3::make_user_get);
  t.add<etcd::AuthUserListRequest, etcd::AuthUserListResponse>("/etcdserverpb.Auth/UserList", kNone, kRoot, {"/auth/user/list"}, v3::make_user_list);
  t.add_auth_change<etcd::AuthUserDeleteRequest, etcd::AuthUserDeleteResponse>("/etcdserverpb.Auth/UserDelete", kRoot, "/auth/user/delete");
  t.add_auth_change<etcd::AuthUserChangePasswordRequest, etcd::AuthUserChangePasswordResponse>("/etcdserverpb.Auth/UserChangePassword", kRoot, "/auth/user/changepw");
  t.add_auth_change<etcd::AuthUserGrantRoleRequest, etcd::AuthUserGrantRoleResponse>("/etcdserverpb.Auth/UserGrantRole", kRoot, "/auth/user/grant");
  t.add_auth_change<etcd::AuthUserRevokeRoleRequest, etcd::AuthUserRevokeRoleResponse>("/etcdserverpb.Auth/UserRevokeRole", kRoot, "/auth/user/revoke");
  t.add_auth_change<etcd::AuthRoleAddRequest, etcd::AuthRoleAddResponse>("/etcdserverpb.Auth/RoleAdd", kRoot, "/auth/role/add");
  t.add<etcd::AuthRoleGetRequest, etcd::AuthRoleGetResponse>("/etcdserverpb.Auth/RoleGet", kNone, kUser, {"/auth/role/get"}, v3::make_role_get);
  t.add<etcd::AuthRoleListRequest, etcd::AuthRoleListResponse>("/etcdserverpb.Auth/RoleList", kNone, kRoot, {"/auth/role/list"}, v3::make_role_list);
  t.add_auth_change<etcd::AuthRoleDeleteRequest, etcd::AuthRoleDeleteResponse>("/etcdserverpb.Auth/RoleDelete", kRoot, "/auth/role/delete");
  t.add_auth_change<etcd::AuthRoleGrantPermissionRequest, etcd::AuthRoleGrantPermissionResponse>("/etcdserverpb.Auth/RoleGrantPermission", kRoot, "/auth/role/grant");
  t.add_auth_change<etcd::AuthRoleRevokePermissionRequest, etcd::AuthRoleRevokePermissionResponse>("/etcdserverpb.Auth/RoleRevokePermission", kRoot, "/auth/role/revoke");

  t.add<v3lockpb::LockRequest, v3lockpb::LockResponse>("/v3lockpb.Lock/Lock", kHeld, kKeys, {"/lock/lock"}, v3::make_lock);
  t.add<v3lockpb::UnlockRequest, v3lockpb::UnlockResponse>("/v3lockpb.Lock/Unlock", kNone, kKeys, {"/lock/unlock"}, v3::make_unlock);

  namespace elect = v3electionpb;
  t.add<elect::CampaignRequest, elect::CampaignResponse>("/v3electionpb.Election/Campaign", kHeld, kKeys, {"/election/campaign"}, v3::make_campaign);
  t.add<elect::ProclaimRequest, elect::ProclaimResponse>("/v3electionpb.Election/Proclaim", kNone, kKeys, {"/election/proclaim"}, v3::make_proclaim);
  t.add<elect::LeaderRequest, elect::LeaderResponse>("/v3electionpb.Election/Leader", kNone, kKeys, {"/election/leader"}, v3::make_leader);
  t.add<elect::LeaderRequest, elect::LeaderResponse>("/v3electionpb.Election/Observe", kServer, kKeys, {"/election/observe"}, v3::make_observe);
  t.add<elect::ResignRequest, elect::ResignResponse>("/v3electionpb.Election/Resign", kNone, kKeys, {"/election/resign"}, v3::make_resign);

  t.add_about<grpc::health::v1::HealthCheckRequest, grpc::health::v1::HealthCheckResponse>("/grpc.health.v1.Health/Check", kNone, kOpen, v3::make_health_check);
  t.add_about<grpc::health::v1::HealthCheckRequest, grpc::health::v1::HealthCheckResponse>("/grpc.health.v1.Health/Watch", kServer, kOpen, v3::make_health_watch);
  namespace about = grpc::reflection::v1;
  for (const char* path : {"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"})
    t.add_about<about::ServerReflectionRequest, about::ServerReflectionResponse>(path, kBoth, kOpen, v3::make_reflection);
}

}  // namespace rallypoint::server
