#include "server/clients/api/cluster/services.h"

#include "server/clients/api/cluster/handlers.h"
#include "server/common/layer.h"

namespace rallypoint::server {
namespace {

/// The gate checks this much. The node checks the rights on runs and keys.
constexpr Permission permission_for(rendezvous::Rights rights) {
  using enum rendezvous::Rights;
  switch (rights) {
    case kReadRun:
    case kWriteRun:
    case kByRequest:
    case kReadableRuns:
      return Permission::kRun;
    case kReadableKeys:
      return Permission::kKeys;
    case kUser:
      return Permission::kUser;
    case kRoot:
      break;
  }
  return Permission::kRoot;
}

}  // namespace

RpcMethod describe_method(const rendezvous::Method& row, const google::protobuf::Descriptor* request,
                          const google::protobuf::Descriptor* response) {
  RpcMethod method(permission_for(row.rights));
  method.path = row.path;
  method.gateway_paths = {row.gateway_path};
  method.request = request;
  method.response = response;
  return method;
}

void register_rally_services(RpcTable& table, const RallySettings& settings) {
  layer().register_methods(table, settings);
  rendezvous::for_each_row<rendezvous::kClusterMethods>([&]<class Row>(Row) {
    using Request = typename Row::Request;
    RpcMethod method = describe_method(Row::kRow, Request::descriptor(), Row::Response::descriptor());
    if constexpr (requires(Rpc& rpc) { make_handler(For<Request>(), rpc, settings); }) {
      method.make = [settings](Rpc& rpc) { return make_handler(For<Request>(), rpc, settings); };
    } else {
      static_assert(Row::kRow.handler == rendezvous::Handler::kInspect,
                    "this row needs a make_handler() in handlers.h");
      method.make = [](Rpc& rpc) { return make_inspect_handler(Request::default_instance(), rpc); };
    }
    table.add(std::move(method));
  });
}

}  // namespace rallypoint::server
