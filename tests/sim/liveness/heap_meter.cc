#include "tests/sim/liveness/heap_meter.h"

#include <malloc.h>

#include <cstdlib>
#include <new>

#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
#define RALLY_HAS_SANITIZER
#elif defined(__has_feature)
#if __has_feature(address_sanitizer) || __has_feature(thread_sanitizer)
#define RALLY_HAS_SANITIZER
#endif
#endif

namespace {
thread_local int64_t metered_bytes = 0;
thread_local int64_t metered_allocations = 0;
}  // namespace

int64_t rallypoint::sim::live::heap_bytes() {
  return metered_bytes;
}

int64_t rallypoint::sim::live::heap_allocations() {
  return metered_allocations;
}

#ifndef RALLY_HAS_SANITIZER
// The forms for arrays and without exceptions call these. If they were inlined, g++ would take the call of
// free() for a mismatch with new.
[[gnu::noinline]] void* operator new(size_t size) {
  void* memory = std::malloc(size);
  if (memory == nullptr) throw std::bad_alloc();
  metered_bytes += static_cast<int64_t>(malloc_usable_size(memory));
  ++metered_allocations;
  return memory;
}

[[gnu::noinline]] void operator delete(void* memory) noexcept {
  metered_bytes -= static_cast<int64_t>(malloc_usable_size(memory));
  std::free(memory);
}

[[gnu::noinline]] void operator delete(void* memory, size_t) noexcept {
  operator delete(memory);
}
#endif
