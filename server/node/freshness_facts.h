// Collects what the FreshnessTracker needs to know from the parts of the node loop.
#pragma once

#include "server/node/disk_guard.h"

namespace rallypoint::server {

FreshnessTracker::Facts freshness_facts(const Replica& replica, const Requests& requests,
                                        const MemberConditions& conditions, const DiskGuard& disk);

}  // namespace rallypoint::server
