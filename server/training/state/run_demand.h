// Estimates the space that a write of rallypoint.v1 needs, before it is applied. These are replicated rules
// of cluster version 5. Pure.
#pragma once

#include <string_view>

#include "raft/base/space_use.h"
#include "rendezvous/methods.h"

namespace rallypoint::server {

class RallyState;

struct RunDemand {
  SpaceUse growth;
  /// True if the write may add a little although `growth` is empty, such as an event of its job. A running
  /// job needs these writes.
  bool adds_history = false;
};

/// The demand is empty for a write that ends or deletes something, and for one that is malformed. Pass
/// Kind::kNone for a kind that the cluster version does not have yet.
RunDemand demand_of(rendezvous::Kind kind, std::string_view bytes, const RallyState& rally);

}  // namespace rallypoint::server
