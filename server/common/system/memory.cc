#include "server/common/system/memory.h"

#include <unistd.h>

#include <algorithm>
#include <fstream>
#include <sstream>

#include "server/common/system/mounts.h"

namespace rallypoint::server {
namespace {

/// Returns the number behind `label` in a file that has one label in each line, or 0.
uint64_t read_labelled_number(const std::string& path, const std::string& label) {
  std::ifstream file(path);
  for (std::string line; std::getline(file, line);) {
    std::string word;
    uint64_t number = 0;
    if (std::istringstream(line) >> word >> number && word == label) return number;
  }
  return 0;
}

uint64_t read_cgroup_limit(const CgroupDirectory& group) {
  uint64_t limit = 0;  // The limit "max" reads as 0.
  std::ifstream(group.path + (group.is_v2 ? "/memory.max" : "/memory.limit_in_bytes")) >> limit;
  return limit;
}

MemoryLimit read_cgroup_memory(const CgroupDirectory& group) {
  uint64_t limit = read_cgroup_limit(group), used = 0;
  std::ifstream(group.path + (group.is_v2 ? "/memory.current" : "/memory.usage_in_bytes")) >> used;
  for (const std::string cache : {"active_file", "inactive_file"})
    used -= std::min(
        used, read_labelled_number(group.path + "/memory.stat", (group.is_v2 ? "" : "total_") + cache));
  return {limit, limit - std::min(limit, used)};
}

}  // namespace

MemoryLimit tightest_memory_limit(const std::string& root) {
  const std::string machine = root + "/proc/meminfo";
  MemoryLimit tightest{1024 * read_labelled_number(machine, "MemTotal:"),
                       1024 * read_labelled_number(machine, "MemAvailable:")};
  for (const CgroupDirectory& group : cgroup_directories("memory", root))
    if (const MemoryLimit limit = read_cgroup_memory(group);
        limit.bytes != 0 && limit.free_bytes < tightest.free_bytes)
      tightest = limit;
  return tightest;
}

uint64_t usable_memory_bytes(const std::string& root) {
  auto lowest = static_cast<uint64_t>(::sysconf(_SC_PHYS_PAGES) * ::sysconf(_SC_PAGESIZE));
  for (const CgroupDirectory& group : cgroup_directories("memory", root)) {
    uint64_t high = 0;
    std::ifstream(group.path + "/memory.high") >> high;
    for (const uint64_t limit : {read_cgroup_limit(group), high})
      if (limit != 0) lowest = std::min(lowest, limit);
  }
  return lowest;
}

}  // namespace rallypoint::server
