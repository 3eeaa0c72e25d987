// Lists the quotas and the limits of the cluster with their use, for the service Quotas, the metrics and the
// doctor. No rule depends on it. Pure.
#pragma once

#include <cstdint>
#include <vector>

#include "raft/base/space_use.h"
#include "rendezvous/part.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

/// `bytes_max` is this member's --quota-backend-bytes. The resources of one quota follow each other.
std::vector<LimitUse> list_limits(const StateMachine& machine, int64_t bytes_max);
/// A caller who may read all jobs sees everything, as the user of a Prometheus must. Others see only the
/// quotas under which they may read something.
bool may_see_limit(const auth::Policy& policy, auth::Caller caller, const LimitUse& limit);

/// Answers Quotas.List.
rendezvous::Answer list_quotas(const StateMachine& machine, auth::Caller caller, int64_t bytes_max);
/// The answer of Quotas.Set. `quota` is null if it was removed.
rendezvous::Answer show_quota(const Quota* quota);

}  // namespace rallypoint::server
