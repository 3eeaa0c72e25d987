// How much history the options --auto-compaction-mode and --auto-compaction-retention keep.
#pragma once

#include <cstdint>

#include "raft/base/units.h"

namespace rallypoint::server {

struct AutoCompaction {
  enum class Mode : uint8_t { kOff, kRevisions, kTime };
  Mode mode = Mode::kOff;
  int64_t revisions = 0;  ///< kept, at least 1
  Duration time;          ///< kept, at least 1 s
};

}  // namespace rallypoint::server
