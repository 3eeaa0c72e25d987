// The method Series.Read. The member answers from its own memory, without the node loop.
#pragma once

#include "server/rpc/rpc.h"

namespace rallypoint::server {

RpcMethod series_method(Permission permission);

}  // namespace rallypoint::server
