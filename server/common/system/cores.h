// The number of cores that this process may use, which decides how many threads a member runs.
//
// A container sees all cores of its machine, but its CPU affinity or its cgroup's quota may allow far fewer.
// More threads than that only use up the quota sooner. Both cgroup v1 and v2 are read (cgroups(7)).
#pragma once

#include <optional>
#include <string>

namespace rallypoint::server {

/// Returns the smaller of the CPU affinity and the cgroup quota, and at least 1.
unsigned usable_cores();

/// Returns the lowest CPU quota of the process's cgroup and its ancestors, rounded up to whole cores, or
/// nothing if there is none. `root` is put in front of all paths in /proc and /sys.
std::optional<unsigned> cgroup_quota_cores(const std::string& root = "");

}  // namespace rallypoint::server
