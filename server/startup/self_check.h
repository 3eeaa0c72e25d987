// A member that has an identity checks from time to time whether that is still valid. It asks all members
// that it knows, and itself at its registered URL. This function reads the answers. It is pure.
#pragma once

#include <string>

#include "server/startup/survey.h"

namespace rallypoint::server {

struct Finding {
  enum class Kind : uint8_t {
    kNone,
    kClone,         ///< Another process runs at this member's URL.
    kRemoved,       ///< A peer has applied this member's removal.
    kSuperseded,    ///< `recover` has made another cluster of this one.
    kFoundedTwice,  ///< It has founded a cluster alone, but another cluster has a member at its URL.
    kOrphaned,      ///< It has no log entry, and the cluster that it was to get them from does not exist.
  };
  Kind kind = Kind::kNone;
  /// The facts. For kNone it is advice for the operator, or empty.
  std::string text = {};
  pb::ClusterInfo peers = {};  ///< for kSuperseded: the members of the new cluster
};

/// `own` is this member's answer. `founded_alone`: it began with an empty directory and never had a peer.
Finding check_self(const pb::ClusterAnswer& own, bool founded_alone, const Survey& survey);

}  // namespace rallypoint::server
