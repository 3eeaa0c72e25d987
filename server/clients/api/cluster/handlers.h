// The handlers of the rows of rendezvous/cluster_methods.h.
#pragma once

#include <memory>
#include <type_traits>

#include "rendezvous/cluster_methods.h"
#include "server/clients/api/cluster/services.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server {

/// Selects an overload by the type of its request.
template <class Request>
using For = std::type_identity<Request>;

// examine.cc
std::unique_ptr<RpcHandler> make_handler(For<v1::ExamineRequest>, Rpc& rpc, const RallySettings& settings);
/// Fails while this member may lack users that the cluster has, so that it would admit anybody.
Status check_knows_users(const Backend& backend);

// inspect.cc
/// For the rows of Handler::kInspect that have no overload here.
std::unique_ptr<RpcHandler> make_inspect_handler(const google::protobuf::Message& prototype, Rpc& rpc);
std::unique_ptr<RpcHandler> make_handler(For<v1::InspectClusterRequest>, Rpc& rpc,
                                         const RallySettings& settings);
std::unique_ptr<RpcHandler> make_handler(For<v1::InspectClientsRequest>, Rpc& rpc,
                                         const RallySettings& settings);

// tokens.cc
std::unique_ptr<RpcHandler> make_handler(For<v1::ListTokensRequest>, Rpc& rpc, const RallySettings& settings);
std::unique_ptr<RpcHandler> make_handler(For<v1::RevokeTokensRequest>, Rpc& rpc,
                                         const RallySettings& settings);

// series.cc
std::unique_ptr<RpcHandler> make_handler(For<v1::SeriesRequest>, Rpc& rpc, const RallySettings& settings);

}  // namespace rallypoint::server
