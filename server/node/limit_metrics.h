// The lines of /metrics about quotas and the limits of the cluster. Any thread may call it.
#pragma once

#include <string>
#include <vector>

#include "raft/base/space_use.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {

/// Appends those that the caller may see.
void append_limit_metrics(std::string& out, std::vector<LimitUse> limits, const auth::Policy& policy,
                          auth::Caller caller);

}  // namespace rallypoint::server
