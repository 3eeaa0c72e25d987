// A hint that lets the cache misses of several items overlap.
#pragma once

namespace rallypoint {

/// Starts to load this address into the CPU's cache. It may be null or invalid.
inline void prefetch_memory(const void* address) {
  __builtin_prefetch(address);
  asm volatile("");  // Without a side effect, g++ removes the calls of a function that only prefetches.
}

}  // namespace rallypoint
