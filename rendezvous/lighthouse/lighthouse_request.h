// The limits of the requests of rendezvous/lighthouse.proto, and their checks. Pure.
#pragma once

#include <cstddef>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "rendezvous/methods.h"

namespace rallypoint::rendezvous {

struct LighthouseLimits {
  /// Of one Lighthouse. Dead replicas make room; a further living one is refused.
  static constexpr size_t kReplicasMax = 1024;
  static constexpr size_t kReplicaIdBytesMax = 256;
  static constexpr size_t kMemberBytesMax = 64 << 10;
  /// The members of all open requests of one Lighthouse, and so of one quorum. A further request is refused.
  static constexpr size_t kQuorumBytesMax = 1 << 20;
  static constexpr Duration kTimeoutMax = Duration::seconds(int64_t{24} * 3600);
};

/// v1::LighthouseSettings with torchft's defaults.
struct QuorumSettings {
  size_t min_replicas = 1;
  Duration join_timeout = Duration::seconds(60);
  Duration heartbeat_timeout = Duration::seconds(5);
  bool knocks = false;

  /// Requires valid settings.
  static QuorumSettings of(const v1::LighthouseSettings& settings);
};

}  // namespace rallypoint::rendezvous
