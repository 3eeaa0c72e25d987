// Runs the puts and gets of the v3 load against servers with other protocols: Redis, ZooKeeper, and etcd's v2
// API (puts only). It translates each request, and reports the answer as a v3 response. It has no streams.
// Only the load's thread uses it.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "tests/bench/v3_client.h"

namespace rallypoint::bench {

struct PeerOptions {
  std::string protocol;  ///< redis, zookeeper or v2
  bool packs = false;    ///< The calls of one turn share a write.
  bool creates = false;  ///< Puts are of new keys, for which ZooKeeper has another operation.
};

/// Connection i goes to endpoints[i % size], each "host:port". Returns null for an unknown protocol.
std::unique_ptr<Client> make_peer_client(const std::vector<std::string>& endpoints, size_t connections,
                                         const PeerOptions& options);

}  // namespace rallypoint::bench
