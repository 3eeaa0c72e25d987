// Calls to rallypoint.v1 that several commands make, and its answers as JSON.
#pragma once

#include <google/protobuf/message.h>

#include <optional>
#include <string>
#include <vector>

#include "client/cli/job_text.h"
#include "client/cli/session.h"

namespace rallypoint::client::cli {

inline constexpr Method<v1::JobDetailRequest, v1::JobDetailResponse> kJobDetail{"/rallypoint.v1.JobStatus/Detail"};

/// The rows of one job, for JSON output. No run: nobody has joined yet.
struct JobView {
  v1::Job job;
  std::optional<v1::RunResponse> run;
  v1::WorkersResponse workers;
  std::optional<v1::Diagnosis> diagnosis;  ///< of the suspected or the last hang
};

/// All jobs, by pages.
Result<std::vector<v1::Job>> list_jobs(Session& session, bool running);
/// A job with its run, if there is one, and what its workers said.
Result<JobView> look_at_job(Session& session, const std::string& job);

/// protobuf's own JSON, names as in the proto file: what the gateway below /rallypoint/v1 answers.
std::string rally_json(const google::protobuf::Message& message);
std::string rally_json(const JobView& view);
std::string rally_json(const std::vector<v1::Job>& jobs);

int64_t wall_now_us();

}  // namespace rallypoint::client::cli
