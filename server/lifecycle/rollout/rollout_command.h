// `rallypoint chart-rollout NAMESPACE STATEFULSET`: the Job with which the Helm chart upgrades a cluster
// while a member is down (deploy/helm/rallypoint/templates/_rollout.tpl). People do not run it.
//
// Before 1.37, Kubernetes would stop the highest pod first, even if that costs the quorum, and would never
// get to a lower pod that the upgrade repairs. So the chart sets the strategy OnDelete, and this command
// deletes the pods that have an old template:
//
//   1. A pod that is not ready is deleted at once, because it serves nobody, unless it has failed beside a
//      new pod that is not ready.
//   2. A ready pod is deleted only while all pods are ready, the highest first.
//
// It keeps no state, so it simply exits after an error, and Kubernetes starts it again.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

/// Returns the exit code, or nothing if the arguments are not this command.
std::optional<int> run_rollout_command(const std::vector<std::string>& arguments);

}  // namespace rallypoint::server
