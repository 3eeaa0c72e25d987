// Training's RPCs in the net loops, which parse and validate the requests.
#pragma once

#include <memory>

#include "server/clients/api/cluster/services.h"

namespace rallypoint::server {

/// Adds every method of rendezvous/methods.h.
void register_training_services(RpcTable& table, const RallySettings& settings);

/// Without `tokens`, the token is empty.
std::unique_ptr<RpcHandler> make_run_token_handler(Rpc& rpc, const Tokens* tokens);

}  // namespace rallypoint::server
