// How the record of a round (v1.RoundRecord) follows the step of its job: the first and the last step, the
// rates, and the pauses.
//
// Pure. These are replicated rules.
#pragma once

#include <cstdint>

#include "raft/base/cluster_version.h"
#include "rendezvous/job_status.pb.h"

namespace rallypoint::rendezvous {

/// Keeps the sums of steps from overflowing, whatever workers report.
inline constexpr int64_t kRecordedStepMax = int64_t{1} << 61;

struct TimedStep {
  int64_t step = 0;  ///< from 1 to kRecordedStepMax
  int64_t at_us = 0;
};

/// Requires another step than the last one, and a time that is not before it.
void add_step(v1::RoundRecord& record, const TimedStep& next, ClusterVersion version);
/// Returns the record to what it was before its first step, because the workers have begun to report their
/// own.
void forget_counted_steps(v1::RoundRecord& record);

/// True if the round has got further than the one before it.
[[nodiscard]] inline bool has_new_step(const v1::RoundRecord& record) {
  return record.caught_up_us() != 0 && record.last_step() != record.step_to_reach();
}

}  // namespace rallypoint::rendezvous
