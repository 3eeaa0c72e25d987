// The methods of the service Inspect (rendezvous/inspect.proto).
#pragma once

#include "server/rpc/client_table.h"
#include "server/rpc/rpc.h"

namespace rallypoint::server {

/// `clients` may be null, and must otherwise outlive the table.
void add_inspect_methods(RpcTable& table, const ClientTables* clients);

}  // namespace rallypoint::server
