#include "server/training/calls/job_log.h"

#include <algorithm>
#include <string>
#include <utility>

#include "rendezvous/job_words.h"
#include "server/common/obs/logging.h"

namespace rallypoint::server {
namespace {

constexpr size_t kLoggedCauseBytesMax = 500;

std::string_view fact_of(const v1::JobEvent& event) {
  if (event.from() == event.to() && !event.cause().empty())
    return event.to() == v1::JOB_RESTARTING ? "a job's restart has a more exact cause"
                                            : "a job's straggler changed";
  switch (event.to()) {
    case v1::JOB_QUEUED:
      return "a job is queued";
    case v1::JOB_FORMING:
      return "a job waits for nodes";
    case v1::JOB_RUNNING:
      return "a job runs";
    case v1::JOB_DEGRADED:
      return "a job runs with fewer than its maximum of nodes";
    case v1::JOB_RESTARTING:
      return "a job restarts";
    case v1::JOB_SUCCEEDED:
      return "a job succeeded";
    case v1::JOB_FAILED:
      return "a job failed";
    case v1::JOB_CANCELLED:
      return "a job was cancelled";
    default:
      return "a job writes a checkpoint";
  }
}

/// A job's failure is no problem of the member, so no line is a warning. Checkpoints are routine.
void log_job_event(const std::string& job, const v1::JobEvent& event) {
  const bool is_checkpoint = event.to() == v1::JOB_CHECKPOINTING ||
                             (event.from() == v1::JOB_CHECKPOINTING && event.to() < v1::JOB_CHECKPOINTING);
  const LogLevel level = is_checkpoint ? LogLevel::kDebug : LogLevel::kInfo;
  if (!log_enabled(level)) return;
  const std::string cause = rendezvous::shortened(event.cause(), kLoggedCauseBytesMax);
  if (cause.empty() && event.round() == 0)
    log(level, fact_of(event), {{"job", job}});
  else if (cause.empty())
    log(level, fact_of(event), {{"job", job}, {"round", event.round()}});
  else if (event.culprit().empty())
    log(level, fact_of(event), {{"job", job}, {"round", event.round()}, {"cause", cause}});
  else
    log(level, fact_of(event),
        {{"job", job},
         {"round", event.round()},
         {"culprit", rendezvous::shortened(event.culprit(), rendezvous::JobLimits::kIdBytesMax)},
         {"cause", cause}});
}

}  // namespace

void JobLog::write(const rendezvous::RecentJobEvents& recent, Instant now) {
  const uint64_t added = recent.count - std::exchange(seen_, recent.count);
  if (added == 0 && omitted_ == 0) return;
  if (second_ends_ <= now) {
    if (omitted_ != 0)
      log_info("too many events of jobs for this log; 'rallypoint job history' shows them",
               {{"omitted", std::exchange(omitted_, 0)}});
    second_ends_ = now + Duration::seconds(1);
    lines_ = 0;
  }
  const auto shown = std::min<uint64_t>({added, recent.events.size(), kLinesPerSecondMax - lines_});
  omitted_ += added - shown;
  lines_ += static_cast<uint32_t>(shown);
  for (size_t i = recent.events.size() - shown; i < recent.events.size(); ++i)
    log_job_event(recent.events[i].first, recent.events[i].second);
}

}  // namespace rallypoint::server
