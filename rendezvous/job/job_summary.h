// A job as people read it: its figures (rendezvous/job/job_figures.h) with the reason for its trouble in
// words.
//
// Pure; nothing here is replicated.
#pragma once

#include <string>

#include "rendezvous/job/job_figures.h"

namespace rallypoint::rendezvous {

/// Takes O(nodes) while the job's run forms, and O(log n) otherwise.
[[nodiscard]] v1::JobSummary summarize_job(const Job& job, const JobFigures& figures, bool is_stale = false);
/// One or two sentences for the top of the job's page.
[[nodiscard]] std::string verdict_on(const v1::JobSummary& job);

}  // namespace rallypoint::rendezvous
