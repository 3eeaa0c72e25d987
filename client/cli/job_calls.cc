#include "client/cli/job_calls.h"

#include <google/protobuf/util/json_util.h>

#include <chrono>

namespace rallypoint::client::cli {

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
  if (detail.is_ok() && detail->has_diagnosis()) view.diagnosis = std::move(*detail->mutable_diagnosis());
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
  return "{\"job\":" + rally_json(view.job) + ",\"run\":" + (view.run ? rally_json(*view.run) : "null") + ",\"workers\":" + rally_json(view.workers) +
         (view.diagnosis ? ",\"diagnosis\":" + rally_json(*view.diagnosis) : "") + '}';
}

std::string rally_json(const std::vector<v1::Job>& jobs) {
  v1::ListJobsResponse all;
  all.mutable_jobs()->Assign(jobs.begin(), jobs.end());
  return rally_json(all);
}

int64_t wall_now_us() {
  return std::chrono::duration_cast<std::chrono::microseconds>(std::chrono::system_clock::now().time_since_epoch()).count();
}

}  // namespace rallypoint::client::cli
