// Finds the rank that the others wait for, from the times of each rank's last steps. rendezvous/DIAGNOSIS.md
// has the rule and its reasons.
//
// Pure. The result is replicated, so it is computed with integers only.
#pragma once

#include <cstdint>
#include <map>
#include <optional>

#include "rendezvous/job_status.pb.h"

namespace rallypoint::rendezvous {

/// By the group rank of the node.
using TimesBySeat = std::map<uint32_t, v1::NodeTimes>;

/// Requires seats of `round`, and steps that are longer than 0. `tally` is that of the round's record. The
/// result has no text. Takes O(ranks log ranks).
[[nodiscard]] std::optional<v1::SlowRank> find_slow_rank(const v1::Round& round, const TimesBySeat& times,
                                                         const v1::RoundTally& tally);

}  // namespace rallypoint::rendezvous
