// Rendezvous/Token: the node makes a principal for the caller and the run, and the member signs its id.
#pragma once

#include "server/rpc/rpc.h"

namespace rallypoint::server {

class Tokens;

/// `tokens` must outlive the method's calls.
RpcMethod run_token_method(Permission permission, const Tokens* tokens);

/// Tokens.List and Tokens.Revoke.
void add_token_methods(RpcTable& table);

}  // namespace rallypoint::server
