// What a run may ask for: defaults, limits, and errors that name the key and what is allowed.
//
// Pure.
#pragma once

#include "raft/base/status.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {

/// `changes` over `base` (defaults where neither says anything), all fields set. InvalidArgument names the
/// key.
Result<v1::RunConfig> merged_config(const v1::RunConfig& base, const v1::RunConfig& changes);
/// InvalidArgument names the field.
Status validate_node(const v1::Node& node);
Status validate_node_name(const std::string& name);

}  // namespace rallypoint::rendezvous
