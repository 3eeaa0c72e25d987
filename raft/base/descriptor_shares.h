// DescriptorShares: how the open files that the kernel allows this process are divided. A member whose log or
// engine gets no descriptor must stop, so clients are refused before they take the last ones.
//
// Pure: the limit (getrlimit, RLIMIT_NOFILE) is a parameter.
#pragma once

#include <algorithm>
#include <cstdint>

namespace rallypoint {

struct DescriptorShares {
  /// Tables and blob files that one engine keeps open. There are two engines while a snapshot is installed.
  uint64_t engine = 0;
  /// Connections accepted at the peer port.
  uint64_t inbound_peers = 0;
  /// A client whose connection gets this descriptor or a higher one is refused. The kernel gives out the
  /// lowest free number, so all others can always have those from here to the limit.
  uint64_t clients_end = 0;
};

constexpr DescriptorShares share_descriptors(uint64_t limit) {
  constexpr uint64_t kEngineMin = 20, kEngineMax = 512;  // RocksDB takes no less
  constexpr uint64_t kLargeEngineMax = 4096;             // enough for 100 GB, if the limit is generous
  constexpr uint64_t kInboundPeersMin = 16, kInboundPeersMax = 128;
  constexpr uint64_t kRest = 64;  // log segments, snapshots, connections to peers, log outputs, status pages
  DescriptorShares shares;
  shares.engine = std::clamp(limit / 8, kEngineMin, std::clamp(limit / 128, kEngineMax, kLargeEngineMax));
  shares.inbound_peers = std::clamp(limit / 8, kInboundPeersMin, kInboundPeersMax);
  const uint64_t reserved = 2 * shares.engine + shares.inbound_peers + kRest;
  shares.clients_end = limit - std::min(reserved, limit / 2);  // a low limit still leaves clients half
  return shares;
}

}  // namespace rallypoint
