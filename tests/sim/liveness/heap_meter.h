// Counts what this program allocates with `new`. Unlike resident memory and CPU time, these numbers do not
// depend on the machine's load. Under a sanitizer, which has its own allocator, they are always 0.
//
// Each thread has its own counts. The simulation runs on one thread.
#pragma once

#include <cstdint>

namespace rallypoint::sim::live {

/// Allocated and not yet freed.
int64_t heap_bytes();
/// Since the start.
int64_t heap_allocations();

}  // namespace rallypoint::sim::live
