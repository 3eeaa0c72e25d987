// The clocks of authentication. They advance in steps of a few milliseconds, and are cheap enough to be read
// for every request.
#pragma once

#include <ctime>

#include "raft/base/units.h"

namespace rallypoint::server {

/// The monotonic clock by default.
inline Instant coarse_now(clockid_t clock = CLOCK_MONOTONIC_COARSE) {
  timespec time{};
  clock_gettime(clock, &time);
  return {time.tv_sec * 1'000'000 + time.tv_nsec / 1000};
}

/// The time since 1970.
inline Instant coarse_wall_time() {
  return coarse_now(CLOCK_REALTIME_COARSE);
}

}  // namespace rallypoint::server
