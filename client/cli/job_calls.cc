#include "client/cli/job_calls.h"

#include <google/protobuf/util/json_util.h>

#include <algorithm>
#include <chrono>

#include "raft/base/json_string.h"

namespace rallypoint::client::cli {

Result<v1::InspectClusterResponse> inspect_cluster(Session& session, Duration command_timeout) {
  constexpr Method<v1::InspectClusterRequest, v1::InspectClusterResponse> kInspectCluster{"/rallypoint.v1.Inspect/Cluster"};
  CallOptions options;
  options.timeout = std::min(command_timeout, Duration::millis(3500));  // The member waits up to 3 s for the others.
  options.fail_fast = true;
  return session.call(kInspectCluster, v1::InspectClusterRequest(), options);
}

Result<std::vector<v1::Job>> list_jobs(Session& session, bool running) {
  std::vector<v1::Job> jobs;
  v1::ListJobsRequest request;
  request.set_running(running);
  while (true) {
    auto response = session.call(kListJobs, request);
    if (!response.is_ok()) return response.status();
    jobs.insert(jobs.end(), response->jobs().begin(), response->jobs().end());
    if (!response->more() || response->jobs().empty()) return jobs;
    request.set_after(jobs.back().id());
  }
}

Result<JobView> look_at_job(Session& session, const std::string& id) {
  JobView view;
  v1::ShowRequest show;
  show.set_job(id);
  auto job = session.call(kShowJob, show);
  if (!job.is_ok()) return job.status();
  view.job = std::move(*job->mutable_job());
  v1::DescribeRequest describe;
  describe.set_run(id);
  auto run = session.call(kDescribe, describe);
  if (run.is_ok()) view.run = std::move(*run);
  else if (run.status().code() != Code::kNotFound) return run.status();
  v1::WorkersRequest ask;
  ask.set_job(id);
  auto workers = session.call(kWorkers, ask);
  if (!workers.is_ok()) return workers.status();
  view.workers = std::move(*workers);
  v1::JobDetailRequest ask_detail;
  ask_detail.set_job(id);
  auto detail = session.call(kJobDetail, ask_detail);
  if (!detail.is_ok() && detail.status().code() != Code::kUnimplemented) return detail.status();
  if (detail.is_ok()) view.detail = std::move(*detail);
  return view;
}

std::string rally_json(const google::protobuf::Message& message) {
  google::protobuf::util::JsonPrintOptions options;
  options.preserve_proto_field_names = true;
  std::string text;
  if (!google::protobuf::util::MessageToJsonString(message, &text, options).ok()) return "{}";
  return text;
}

std::string rally_json(const JobView& view) {
  std::string json = "{\"job\":" + rally_json(view.job) + ",\"run\":" + (view.run ? rally_json(*view.run) : "null") + ",\"workers\":" + rally_json(view.workers) + '}';
  if (view.detail.has_diagnosis()) add_json_field(json, "diagnosis", rally_json(view.detail.diagnosis()));
  if (view.detail.has_summary()) add_json_field(json, "summary", rally_json(view.detail.summary()));
  if (!view.detail.verdict().empty()) add_json_field(json, "verdict", json_quoted(view.detail.verdict()));
  return json;
}

void add_json_field(std::string& object, std::string_view name, std::string_view value) {
  object.pop_back();
  object.append(object == "{" ? "\"" : ",\"").append(name).append("\":").append(value).append("}");
}

int64_t wall_now_us() {
  return std::chrono::duration_cast<std::chrono::microseconds>(std::chrono::system_clock::now().time_since_epoch()).count();
}

}  // namespace rallypoint::client::cli
