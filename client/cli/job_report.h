// The report of a job: all that the console's job page shows, as text for a log and as JSON for a file.
// docs/reference/job-output.md describes both. server/clients/console/web/api/saved.ts reads the JSON. Pure.
#pragma once

#include <string>
#include <vector>

#include "rendezvous/job.pb.h"
#include "rendezvous/job_status.pb.h"
#include "rendezvous/series.pb.h"

namespace rallypoint::client::cli {

struct JobReport {
  v1::JobDetailResponse detail;
  v1::JobRoundsResponse rounds;          ///< the newest first
  std::vector<v1::Diagnosis> diagnoses;  ///< of the rounds that have ended in a hang
  /// What ends the job now, if the cluster cannot know it: "the agent on node a got SIGTERM".
  std::string stopped_by;

  // Only the JSON has these.
  v1::JobNodesResponse nodes;  ///< the worst first
  v1::JobMapResponse map;
  v1::JobRanksResponse ranks;  ///< the lowest step first
  v1::HistoryResponse events;  ///< the newest first
  v1::JobBarriersResponse barriers;
  v1::JobParamsResponse params;
  v1::SeriesResponse series;
};

/// The text has no empty line. Scripts know the beginning of its first line, and its lines of the rounds.
std::string report_text(const JobReport& report);
std::string report_json(const JobReport& report);

}  // namespace rallypoint::client::cli
