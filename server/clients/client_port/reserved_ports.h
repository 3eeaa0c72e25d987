// Binds the clients' TCP ports before a member founds a cluster. A member that is alone founds it before it
// listens, so a start that then failed would leave a cluster of one behind. The reservation must accept the
// same options as HttpServer::listen(), which takes the sockets over. Only the main thread uses it.
#pragma once

#include "raft/base/status.h"
#include "server/common/config/options.h"

namespace rallypoint::server {

/// Fails with the error of the first port that cannot be bound. Unix sockets and port 0 are left out.
Status reserve_client_ports(const Options& options);

}  // namespace rallypoint::server
