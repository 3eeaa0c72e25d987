// The TCPStore ports that the option listen-tcpstore-urls asks for.
#pragma once

#include "raft/base/status.h"
#include "server/common/config/options.h"

namespace rallypoint::server {
class HttpServer;
}

namespace rallypoint::server::tcpstore {

/// Between HttpServer::listen() and start(). An error names the URL and what to do.
Status listen(HttpServer& server, const Options& options);

}  // namespace rallypoint::server::tcpstore
