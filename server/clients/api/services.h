// The service table: which handler serves which path of the client port. One place, so that a reader sees at a glance
// what a node offers.
#pragma once

#include "server/common/protocol/api.h"
#include "server/clients/rpc/router.h"

namespace rallypoint::server {

struct Authenticator;
class RpcTable;
struct HttpCounters;
struct Options;

/// What HTTP/1.1 serves; `rpcs` by the JSON gateway. All must outlive the router.
void add_services(Router& router, const Options& options, Backend& backend, const RpcTable& rpcs, HttpCounters& counters, Authenticator& authenticator);

/// How the node is, and nothing else: for ports of their own (listen-metrics-urls).
void add_status_services(Router& router, const Options& options, Backend& backend, const RpcTable& rpcs, HttpCounters& counters);

}  // namespace rallypoint::server
