// How runs, jobs and worker stores count against the store's quotas: those named NAME count as the key
// /rallypoint/jobs/NAME. These are replicated rules of cluster version 5. Pure.
#pragma once

#include <string_view>

#include "server/state/quotas.h"
#include "server/training/state/rally_state.h"

namespace rallypoint::server {

/// The innermost quota that covers the run, or null.
Quota* quota_of_run(const Quotas& quotas, std::string_view run);
/// The start of the names under the run's outermost quota, apart from those for all jobs. Empty = none.
std::string_view team_of_run(const Quotas& quotas, std::string_view run);
/// An EndedJobChooser. It selects the quota that holds the most, unless more is under no quota. Here a job
/// belongs only to its innermost quota, and the last one of a quota is spared.
RunFilter choose_ended_jobs(const Quotas& quotas, int64_t SpaceUse::* amount, int64_t total);
/// It visits all that the prefix covers, and yields meanwhile.
SpaceUse use_of_runs_under(std::string_view prefix, const RallyState& rally);

}  // namespace rallypoint::server
