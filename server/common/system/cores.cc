#include "server/common/system/cores.h"

#include <sched.h>

#include <algorithm>
#include <array>
#include <cstdint>
#include <fstream>
#include <thread>

#include "server/common/system/mounts.h"

namespace rallypoint::server {
namespace {

std::optional<unsigned> read_cpu_quota(const std::string& directory, bool is_v2) {
  int64_t quota = 0, period = 0;  // "max" and -1 mean that there is no quota.
  if (is_v2) {
    std::ifstream(directory + "/cpu.max") >> quota >> period;
  } else {
    std::ifstream(directory + "/cpu.cfs_quota_us") >> quota;
    std::ifstream(directory + "/cpu.cfs_period_us") >> period;
  }
  if (quota <= 0 || period <= 0) return std::nullopt;
  return static_cast<unsigned>(std::min<int64_t>((quota - 1) / period + 1, INT32_MAX));
}

unsigned affinity_cores() {
  std::array<cpu_set_t, 8> sets{};  // One set holds 1024 cores, and Linux supports 8192.
  if (::sched_getaffinity(0, sizeof sets, sets.data()) != 0) return std::thread::hardware_concurrency();
  return CPU_COUNT_S(sizeof sets, sets.data());
}

}  // namespace

std::optional<unsigned> cgroup_quota_cores(const std::string& root) {
  std::optional<unsigned> lowest;
  for (const CgroupDirectory& group : cgroup_directories("cpu", root))
    if (const auto cores = read_cpu_quota(group.path, group.is_v2))
      lowest = std::min(*cores, lowest.value_or(*cores));
  return lowest;
}

unsigned usable_cores() {
  const unsigned allowed = std::max(1U, affinity_cores());
  return std::min(allowed, cgroup_quota_cores().value_or(allowed));
}

}  // namespace rallypoint::server
