// Calls to rallypoint.v1 that several commands make, and its answers as JSON.
#pragma once

#include <google/protobuf/message.h>

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "client/cli/job_text.h"
#include "client/cli/session.h"
#include "client/rally_methods.h"
#include "rendezvous/inspect.pb.h"

namespace rallypoint::client::cli {

inline constexpr Method<v1::JobDetailRequest, v1::JobDetailResponse> kJobDetail{"/rallypoint.v1.JobStatus/Detail"};

/// Asks for the member's view of the cluster, which needs no quorum. It only adds to a command's output, so it waits briefly.
Result<v1::InspectClusterResponse> inspect_cluster(Session& session, Duration command_timeout);

/// The rows of one job, for JSON output. No run: nobody has joined yet.
struct JobView {
  v1::Job job;
  std::optional<v1::RunResponse> run;
  v1::WorkersResponse workers;
  v1::JobDetailResponse detail;  ///< empty with a member of an older release
};

/// All jobs, by pages.
Result<std::vector<v1::Job>> list_jobs(Session& session, bool running);
/// A job with its run, if there is one, and what its workers said.
Result<JobView> look_at_job(Session& session, const std::string& job);

/// protobuf's own JSON, names as in the proto file: what the gateway below /rallypoint/v1 answers.
std::string rally_json(const google::protobuf::Message& message);
std::string rally_json(const JobView& view);
/// Appends a field to a JSON object. `value` is JSON.
void add_json_field(std::string& object, std::string_view name, std::string_view value);

int64_t wall_now_us();

}  // namespace rallypoint::client::cli
