// A member that has an identity checks from time to time whether that is still valid. It asks all members
// that it knows, and itself at its registered URL. This function reads the answers. It is pure.
//
// A cluster that has a leader never yields to another one. Both report each other until an operator retires
// one. The exception has nothing to lose: a lone member that has founded an empty cluster and holds no
// client's data retires when a cluster calls that lists it. It has lost its disk, and its options name no
// peer.
//
// A member without a leader stops voting for a successor that `recover` has made, in two cases:
//   - Its cluster has no quorum, and the successor has all of its entries.
//   - It has seen no leader since it started. It was down during the recovery, so it must not revive the old
//     cluster.
#pragma once

#include <string>
#include <vector>

#include "server/lifecycle/founding/survey.h"

namespace rallypoint::server {

struct Finding {
  enum class Kind : uint8_t {
    kNone,
    kClone,       ///< Another process runs at this member's URL.
    kRemoved,     ///< A peer has applied this member's removal.
    kSuperseded,  ///< `recover` has made another cluster of this one.
    kClaimed,     ///< It is alone and unused, and another cluster lists it.
    kPremature,   ///< It is alone and unused, and founders with data of etcd wait for it.
    kOrphaned,    ///< It has no log entry, and the cluster that it was to get them from does not exist.
  };
  Kind kind = Kind::kNone;
  /// The facts. For kNone it is advice for the operator, or empty.
  std::string text = {};
  const pb::ClusterAnswer* successor = nullptr;  ///< for kSuperseded and kClaimed; it lies in the survey
  std::vector<uint64_t> kept_beside = {};    ///< successors that this member must not yield to from now on
  std::vector<std::string> moved_urls = {};  ///< where peers answer that have moved
  Reason reason = Reason{};                  ///< of the advice
  std::vector<std::string> reports = {};     ///< see Advice
};

/// `own` is this member's answer.
Finding check_self(const pb::ClusterAnswer& own, bool has_seen_leader, const Survey& survey);

}  // namespace rallypoint::server
