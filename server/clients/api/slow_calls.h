// Connects the calls of clients to the log of slow requests (server/common/obs/slow_log.h). Any net loop.
#pragma once

#include "server/clients/rpc/exchange.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server {

/// Times the methods that have one answer and do not wait by design. `backend` must outlive the table.
void time_calls(RpcTable& table, const Backend& backend);

/// Ends Responder::timing with the reply to a v2 request, and logs the request if it was slow.
void end_v2_timing(Responder& responder, const Reply& reply, const Backend& backend);

}  // namespace rallypoint::server
