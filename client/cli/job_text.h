// Jobs as people read them: a list, one job with its nodes and ranks, its rounds, a line of its history, and the incidents of
// nodes. The server decides what is wrong and words it (rendezvous/job_status.proto), so the console says the same. Pure.
//
// Scripts read these texts, so their columns and labels are fixed (tests/client/cli/released_tables_test.cc).
// With Compat::k0_2 they are those of release 0.2.0.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "raft/base/compat.h"
#include "rendezvous/job.pb.h"
#include "rendezvous/job_status.pb.h"

namespace rallypoint::client::cli {

struct JobPage {
  v1::JobDetailResponse detail;
  std::vector<v1::JobNode> nodes;  ///< the worst first
  size_t node_count = 0;           ///< with those that were not fetched
};

/// "running": without its prefix, in small letters.
std::string state_name(v1::JobState state);
[[nodiscard]] bool is_final(v1::JobState state);

enum class JobColumns : uint8_t {
  kPlain,   ///< Scripts read these by position.
  kWide,    ///< also nodes, step, restarts and goodput
  kScreen,  ///< as many of those as fit, with one line for each job
};
std::string job_list(const v1::JobSummariesResponse& jobs, size_t width = 0, JobColumns which = JobColumns::kPlain, Compat compat = Compat::kNone);
std::string event_line(const v1::JobEvent& event, Compat compat = Compat::kNone);
/// Leaves the verdict on a hang only above its stacks, with which a page without a limit of lines ends.
JobPage with_one_verdict(JobPage job);
/// A page of at most `lines` lines of at most `width` columns (0 = as many as it takes).
std::string job_page(const JobPage& job, size_t lines, size_t width, Compat compat = Compat::kNone);
std::string rounds_text(const v1::JobRoundsResponse& rounds, size_t width, Compat compat = Compat::kNone);
std::string blamed_nodes_text(const v1::BlamedNodesResponse& nodes, size_t width, Compat compat = Compat::kNone);
std::string incidents_text(const v1::IncidentsResponse& incidents, size_t width, Compat compat = Compat::kNone);

/// 2026-01-31 12:00:00Z
std::string wall_time(int64_t us);

}  // namespace rallypoint::client::cli
