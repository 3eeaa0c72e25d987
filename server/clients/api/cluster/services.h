// The table of our own services, rallypoint.v1: what a node offers over gRPC, and as JSON below
// /rallypoint/v1.
#pragma once

#include <cstddef>

#include "raft/base/option_defaults.h"
#include "rendezvous/method.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server {

class ClientTables;
class Tokens;

struct RallySettings {
  size_t request_bytes_max = option_defaults::kMaxRequestBytes;  ///< of what may go into the log
  const Tokens* tokens = nullptr;      ///< without it, the tokens of runs are empty
  const ClientTables* clients = nullptr;  ///< without it, no client is listed as busy
};

/// Where the JSON gateway has them; RpcMethod::gateway_paths are below it.
inline constexpr const char* kRallyGatewayPrefix = "/rallypoint/v1";

/// Adds the methods of the layer, and then those of rendezvous/cluster_methods.h.
void register_rally_services(RpcTable& table, const RallySettings& settings);

/// Returns the method of a row, still without its handler.
RpcMethod describe_method(const rendezvous::Method& row, const google::protobuf::Descriptor* request,
                          const google::protobuf::Descriptor* response);

}  // namespace rallypoint::server
