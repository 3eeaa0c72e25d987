// The table of etcd's v3 services: what a node offers over gRPC and the JSON gateway.
#pragma once

#include <cstddef>

#include "raft/base/option_defaults.h"
#include "server/common/config/options.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server {

struct Authenticator;

struct V3Settings {
  size_t request_bytes_max = option_defaults::kMaxRequestBytes;  ///< of what goes into the log
  size_t txn_operations_max = option_defaults::kMaxTxnOps;
  Duration election_timeout = option_defaults::kElectionTimeout;
  Authenticator* authenticator = nullptr;  ///< without one, requests with a password are refused
  std::string_view etcd_version = kEtcdVersion;  ///< The text must outlive the services.
};

/// Adds every method. The table must stay where it is: the health service looks services up in it.
void register_v3_services(RpcTable& table, const V3Settings& settings);

}  // namespace rallypoint::server
