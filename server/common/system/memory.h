// How much more memory this process could get before the kernel ends it.
//
// Both the machine and each cgroup above the process set a limit. The page cache counts as free, because the
// kernel drops it first.
#pragma once

#include <cstdint>
#include <string>

namespace rallypoint::server {

struct MemoryLimit {
  uint64_t bytes = 0;  ///< 0 if it is not known.
  uint64_t free_bytes = 0;
};

/// Returns the limit that has the least free memory. `root` is put in front of all paths in /proc and /sys.
MemoryLimit tightest_memory_limit(const std::string& root = "");
/// Returns the lowest of these limits and of memory.high, above which the kernel slows the process down.
uint64_t usable_memory_bytes(const std::string& root = "");

}  // namespace rallypoint::server
