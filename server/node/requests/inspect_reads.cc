#include "server/node/requests/inspect_reads.h"

#include <algorithm>

#include "rendezvous/cluster_methods.h"
#include "server/node/requests/inspect_list.h"
#include "server/node/requests/inspect_tokens.h"

namespace rallypoint::server {
namespace {

v1::InspectClusterResponse own_part_of_cluster_view(auth::Caller caller, const ReadContext& context) {
  const StateMachine& machine = context.machine;
  const auth::Policy& policy = machine.auth().policy();
  v1::InspectClusterResponse response;
  set_inspect_time(context, *response.mutable_now());
  response.set_has_authentication(policy.enabled);
  response.set_is_root(policy.allows_everything(caller));
  if (policy.enabled) response.set_user(user_name_of(policy, caller));

  const mvcc::Keyspace& keyspace = machine.v3().keyspace();
  v1::InspectClusterResponse::Storage& storage = *response.mutable_storage();
  storage.set_live_bytes(keyspace.newest_bytes());
  storage.set_old_bytes(static_cast<uint64_t>(keyspace.live_bytes()) - keyspace.newest_bytes());
  storage.set_keys(keyspace.keys());
  storage.set_leases(machine.v3().lessor().size());
  storage.set_revision(keyspace.revision());
  storage.set_compacted_revision(std::max<int64_t>(keyspace.compacted(), 0));
  if (!response.is_root()) return response;
  const ServiceSummary service = machine.service().summary();
  storage.set_job_bytes(service.record_bytes);
  storage.set_worker_store_bytes(service.value_bytes);
  storage.set_v2_keys(machine.tree().size());
  return response;
}

std::unique_ptr<LongRead> make_inspect_list(const google::protobuf::Message& message, auth::Caller caller,
                                            DirectoryCounts& counts) {
  const rendezvous::Overloads make{
      [&](const v1::InspectKeysRequest& request) { return list_keys(request, caller, counts); },
      [&](const v1::InspectSpaceRequest& request) { return list_space(request, caller); },
      [&](const v1::InspectLeasesRequest& request) { return list_leases(request, caller); },
      [&](const v1::InspectLocksRequest& request) { return list_locks(request, caller); },
      [&](const v1::InspectTorchRunsRequest& request) { return list_torch_runs(request, caller); },
      [&](const v1::ListTokensRequest& request) { return list_run_tokens(request, caller); }};
  std::unique_ptr<LongRead> list;
  rendezvous::for_each_row<rendezvous::kClusterMethods>([&]<class Row>(Row) {
    if constexpr (Row::kRow.handler == rendezvous::Handler::kInspect)
      if (message.GetDescriptor() == Row::Request::descriptor())
        list = make(static_cast<const typename Row::Request&>(message));
  });
  RALLY_CHECK(list != nullptr, "request", message.GetTypeName());
  return list;
}

}  // namespace

Status check_inspection(const google::protobuf::Message& request, auth::Caller caller,
                        const auth::Policy& policy) {
  bool needs_root = true;
  rendezvous::for_each_row<rendezvous::kClusterMethods>([&]<class Row>(Row) {
    if (request.GetDescriptor() == Row::Request::descriptor())
      needs_root = Row::kRow.rights == rendezvous::Rights::kRoot;
  });
  return needs_root ? policy.check_root(caller) : policy.check_user(caller);
}

void inspect(const V3Read& read, const ReadContext& context, RequestQueues& queues, DirectoryCounts& counts) {
  if (read.kind == V3Read::Kind::kInspect)
    return queues.long_reads.add(read.call, make_inspect_list(*read.message, read.call.caller, counts),
                                 context.at);
  if (read.message->GetDescriptor() == v1::InspectClusterRequest::descriptor())
    return queues.replies.add(read.call,
                              Bytes(own_part_of_cluster_view(read.call.caller, context).SerializeAsString()));
  v1::InspectClientsResponse response;
  set_inspect_time(context, *response.mutable_now());
  response.set_member_id(context.header.member_id);
  queues.replies.add(read.call, Bytes(response.SerializeAsString()));
}

}  // namespace rallypoint::server
