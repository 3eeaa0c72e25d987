// FollowerStats: how a leader's appends and heartbeats fare with each of its followers, for /v2/stats/leader and /metrics. Pure.
// A time is from sending an append to the word that all of it is on the follower's disk; one is measured at a time.
#pragma once

#include <map>
#include <vector>

#include "raft/message.h"
#include "server/common/protocol/api.h"

namespace rallypoint::server {

class FollowerStats {
 public:
  /// Both ignore all but appends, heartbeats and their answers.
  void sent(const raft::Message& message, Instant now);
  void received(const raft::Message& message, Instant now);
  /// The leadership is over, and with it the figures.
  void clear() { followers_.clear(); }
  /// Zeros for a follower that nothing is known of.
  [[nodiscard]] FollowerView of(NodeId follower) const;

 private:
  struct Follower {
    Index measured;  ///< 0 = no append is
    Instant since;
    uint64_t round = 0;  ///< of the heartbeat that is measured; 0 = none is
    Instant round_since;
    uint64_t times = 0;
    double sum_ms = 0, squares_ms = 0;
    FollowerView view;
  };
  std::map<NodeId, Follower> followers_;
};

}  // namespace rallypoint::server
