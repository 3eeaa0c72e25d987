#include "server/system/cores.h"

#include <sched.h>

#include <algorithm>
#include <array>
#include <cstdint>
#include <fstream>
#include <sstream>
#include <thread>

namespace rallypoint::server {
namespace {

bool lists_cpu_controller(const std::string& list) {
  return ("," + list + ",").find(",cpu,") != std::string::npos;
}

/// Returns the cgroup of this process. Each line of the file is "ID:CONTROLLERS:PATH".
std::string own_cgroup(const std::string& root, bool is_v2) {
  std::ifstream file(root + "/proc/self/cgroup");
  std::string id, controllers, path;
  while (std::getline(file, id, ':') && std::getline(file, controllers, ':') && std::getline(file, path))
    if (is_v2 ? controllers.empty() : lists_cpu_controller(controllers)) return path;
  return "/";
}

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
  std::ifstream mounts(root + "/proc/self/mountinfo");
  for (std::string line; std::getline(mounts, line);) {
    // proc(5): ID PARENT DEVICE ROOT MOUNT_POINT ... - TYPE SOURCE OPTIONS
    const size_t separator = line.find(" - cgroup");
    if (separator == std::string::npos) continue;
    std::string skipped, mounted_group, mount_point, type, options;
    std::istringstream(line) >> skipped >> skipped >> skipped >> mounted_group >> mount_point;
    std::istringstream(line.substr(separator)) >> skipped >> type >> skipped >> options;
    const bool is_v2 = type == "cgroup2";
    if (!is_v2 && !lists_cpu_controller(options)) continue;

    // A container often has only its own part of the hierarchy mounted.
    std::string group = own_cgroup(root, is_v2);
    if (mounted_group != "/")
      group = group.starts_with(mounted_group) ? group.substr(mounted_group.size()) : "";
    const std::string top = root + mount_point;
    while (true) {
      if (const auto cores = read_cpu_quota(top + group, is_v2))
        lowest = std::min(*cores, lowest.value_or(*cores));
      const size_t slash = group.rfind('/');
      if (slash == std::string::npos) break;
      group.resize(slash);
    }
  }
  return lowest;
}

unsigned usable_cores() {
  const unsigned allowed = std::max(1U, affinity_cores());
  return std::min(allowed, cgroup_quota_cores().value_or(allowed));
}

}  // namespace rallypoint::server
