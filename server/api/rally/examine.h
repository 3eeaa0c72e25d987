// The method Doctor.Examine. Its request goes to Backend::examine(), and not to the node loop.
#pragma once

#include "server/rpc/rpc.h"

namespace rallypoint::server {

/// Fails while this member may lack users that the cluster has, so that it would admit anybody.
Status check_knows_users(const Backend& backend);

RpcMethod examine_method(Permission permission);

}  // namespace rallypoint::server
