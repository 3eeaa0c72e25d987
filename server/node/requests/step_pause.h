// The pause after a step that cannot be sliced, such as applying a large delete. All clients wait during
// such a step, so the member can only limit how often it happens. Pure.
#pragma once

#include <algorithm>
#include <cstdint>

#include "raft/base/units.h"

namespace rallypoint::server {

/// The steps get a tenth of the time. With less, deleting keys would be slower than putting them.
inline constexpr int64_t kStepPauseFactor = 9;
/// A step may seem long only because the process did not run.
inline constexpr Duration kStepPauseMax = Duration::seconds(1);

inline Duration pause_after_step(Duration took) {
  return std::min(Duration::micros(kStepPauseFactor * took.us), kStepPauseMax);
}

}  // namespace rallypoint::server
