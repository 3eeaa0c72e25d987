// The series about jobs in /metrics. A job's id is in the label `run`, because Prometheus sets `job`. No
// label names a node or a rank, so a job has the same number of series whatever its size.
//
// Pure.
#pragma once

#include <array>
#include <string>
#include <utility>
#include <vector>

#include "rendezvous/job/job_figures.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {

/// The jobs as a member saw them at one time.
struct JobCensus {
  std::array<size_t, v1::JobState_ARRAYSIZE> by_state{};
  std::vector<std::pair<std::string, rendezvous::JobFigures>> measured;
  std::vector<std::string> just_failed;
  size_t omitted = 0;  ///< jobs that have begun and not ended, and are not in `measured`
};

/// Leaves out the jobs that the caller may not read, and the totals unless it may read all jobs.
void append_job_census(std::string& out, const JobCensus& census, const auth::Policy& policy,
                       auth::Caller caller);

}  // namespace rallypoint::server
