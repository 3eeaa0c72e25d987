// What may be asked of the jobs: the rules of each request, the same for the service and for the log.
#include <string>

#include "rendezvous/job/job.h"

namespace rallypoint::rendezvous {
namespace {

/// A year: what is longer is a mistake, and would run over when counted in microseconds.
constexpr int64_t kTimeMaxMs = int64_t{366} * 24 * 3600 * 1000;

Status check_name(const char* field, const std::string& text, size_t most) {
  if (!text.empty() && text.size() <= most && text.find('\0') == std::string::npos) return Status::ok();
  return Status::invalid_argument(std::string(field) + ": has " + std::to_string(text.size()) + " bytes; allowed are 1 to " + std::to_string(most) + ", none of them zero");
}
Status check_job(const std::string& job) { return check_name("job", job, JobLimits::kIdBytesMax); }
Status check_size(const char* field, const std::string& text, size_t most) {
  if (text.size() <= most) return Status::ok();
  return Status::invalid_argument(std::string(field) + ": has " + std::to_string(text.size()) + " bytes; at most " + std::to_string(most) + " are allowed");
}
Status check_time(const char* field, int64_t ms) {
  if (ms >= 0 && ms <= kTimeMaxMs) return Status::ok();
  return Status::invalid_argument(std::string(field) + ": " + std::to_string(ms) + "; allowed are 0 to " + std::to_string(kTimeMaxMs));
}

}  // namespace

Status validate(const v1::SubmitRequest& request) {
  RALLY_RETURN_IF_ERROR(check_job(request.job()));
  RALLY_RETURN_IF_ERROR(check_time("keep_ms", request.keep_ms()));
  return check_size("data", request.data(), JobLimits::kDataBytesMax);
}
Status validate(const v1::ListJobsRequest& request) { return check_size("after", request.after(), JobLimits::kIdBytesMax); }
Status validate(const v1::ShowRequest& request) { return check_job(request.job()); }
Status validate(const v1::WaitJobRequest& request) { return check_job(request.job()); }
Status validate(const v1::MoveRequest& request) {
  RALLY_RETURN_IF_ERROR(check_job(request.job()));
  RALLY_RETURN_IF_ERROR(check_size("cause", request.cause(), JobLimits::kTextBytesMax));
  if (request.for_ms() < 0 || request.for_ms() > JobLimits::kCheckpointMsMax)
    return Status::invalid_argument("for_ms: " + std::to_string(request.for_ms()) + "; allowed are 0 to " + std::to_string(JobLimits::kCheckpointMsMax));
  return check_size("culprit", request.culprit(), JobLimits::kTextBytesMax);
}
Status validate(const v1::HistoryRequest& request) { return check_job(request.job()); }
Status validate(const v1::SetParamRequest& request) {
  RALLY_RETURN_IF_ERROR(check_job(request.job()));
  RALLY_RETURN_IF_ERROR(check_name("name", request.name(), JobLimits::kTextBytesMax));
  if (request.erase() && !request.value().empty()) return Status::invalid_argument("value: given, but the parameter is to be erased");
  return check_size("value", request.value(), JobLimits::kParamBytesMax);
}
Status validate(const v1::GetParamRequest& request) {
  RALLY_RETURN_IF_ERROR(check_job(request.job()));
  return check_name("name", request.name(), JobLimits::kTextBytesMax);
}
Status validate(const v1::ListParamsRequest& request) { return check_job(request.job()); }
Status validate(const v1::ReportRequest& request) {
  RALLY_RETURN_IF_ERROR(check_job(request.job()));
  if (request.worker().rank() >= JobLimits::kRanksMax)
    return Status::invalid_argument("worker.rank: " + std::to_string(request.worker().rank()) + "; allowed are 0 to " + std::to_string(JobLimits::kRanksMax - 1));
  RALLY_RETURN_IF_ERROR(check_size("worker.node", request.worker().node(), JobLimits::kTextBytesMax));
  return check_size("worker.data", request.worker().data(), JobLimits::kDataBytesMax);
}
Status validate(const v1::WorkersRequest& request) { return check_job(request.job()); }
Status validate(const v1::BarrierRequest& request) {
  RALLY_RETURN_IF_ERROR(check_job(request.job()));
  RALLY_RETURN_IF_ERROR(check_name("name", request.name(), JobLimits::kTextBytesMax));
  RALLY_RETURN_IF_ERROR(check_name("party", request.party(), JobLimits::kTextBytesMax));
  RALLY_RETURN_IF_ERROR(check_time("timeout_ms", request.timeout_ms()));
  if (request.size() >= 1 && request.size() <= JobLimits::kPartiesMax) return Status::ok();
  return Status::invalid_argument("size: " + std::to_string(request.size()) + "; allowed are 1 to " + std::to_string(JobLimits::kPartiesMax));
}

}  // namespace rallypoint::rendezvous
