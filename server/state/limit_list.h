// Lists the quotas and the limits of the cluster with their use, for the service Quotas, the metrics and the
// doctor. No rule depends on it. Pure.
#pragma once

#include <cstdint>
#include <vector>

#include "raft/base/space_use.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

/// Appends one limit of the cluster. `resource` must be a constant.
LimitUse& add_cluster_limit(std::vector<LimitUse>& limits, std::string_view resource, auto used, auto limit) {
  LimitUse& added = limits.emplace_back(
      LimitUse{std::nullopt, resource, static_cast<int64_t>(used), static_cast<int64_t>(limit)});
  if (added.limit == Quota::kNoLimit) added.limit.reset();
  return added;
}

/// `bytes_max` is this member's --quota-backend-bytes. The resources of one quota follow each other.
std::vector<LimitUse> list_limits(const StateMachine& machine, int64_t bytes_max);
/// A caller who may read all jobs sees everything, as the user of a Prometheus must. Others see only the
/// quotas under which they may read something.
bool may_see_limit(const auth::Policy& policy, auth::Caller caller, const LimitUse& limit);

/// Answers Quotas.List.
service::Answer list_quotas(const StateMachine& machine, auth::Caller caller, int64_t bytes_max);
/// The answer of Quotas.Set. `quota` is null if it was removed.
service::Answer show_quota(const Quota* quota);

}  // namespace rallypoint::server
