// The calls of the service JobStatus for `job` and `top`. These functions follow the pages. With a member of
// a release that lacks the service, summaries and nodes are made from what the older calls return.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "client/cli/job_report.h"
#include "client/cli/job_text.h"
#include "client/cli/session.h"
#include "rendezvous/job_status.pb.h"

namespace rallypoint::client::cli {

enum class Freshness : uint8_t {
  kCurrent,    ///< The call waits for a leader.
  kLastKnown,  ///< A member without a leader answers at once, and sets AnswerTime.is_stale.
};

/// True if a call has got no answer, so that the last known state is worth asking for.
[[nodiscard]] bool is_unanswered(const Status& status);

/// In the next functions, `rows_max` = 0 means all rows.
Result<v1::JobSummariesResponse> summarize_jobs(Session& session, v1::JobSummariesRequest::Group group,
                                                v1::JobSummariesRequest::Order order, size_t rows_max,
                                                Freshness freshness = Freshness::kCurrent);
Result<JobPage> fetch_job_page(Session& session, const std::string& job, size_t rows_max,
                               Freshness freshness);

/// The output of `job list -w json`. Each job has the server's `summary` of it.
Result<std::string> fetch_jobs_json(Session& session, bool only_unfinished);

enum class ReportParts : uint8_t { kText, kAll };

/// These fail with Unimplemented at a member of an older release.
Result<JobReport> fetch_job_report(Session& session, const std::string& job, ReportParts parts,
                                   Freshness freshness);
Result<v1::JobRoundsResponse> fetch_rounds(Session& session, const std::string& job);
Result<v1::BlamedNodesResponse> fetch_blamed_nodes(Session& session, Duration window);
Result<v1::IncidentsResponse> fetch_incidents(Session& session, const std::string& node, Duration window);

}  // namespace rallypoint::client::cli
