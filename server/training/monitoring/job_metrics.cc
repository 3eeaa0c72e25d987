#include "server/training/monitoring/job_metrics.h"

#include <cctype>

#include "rendezvous/job/job_troubles.h"
#include "server/common/obs/metrics_page.h"

namespace rallypoint::server {
namespace {

using rendezvous::JobFigures;

/// An id is valid UTF-8, because it came in a string of protobuf.
std::string run_label(std::string_view id) {
  return metric_label("run", id);
}

/// JOB_RUNNING gives `state="running"`.
std::string state_label(v1::JobState state) {
  std::string name = v1::JobState_Name(state).substr(std::string_view("JOB_").size());
  for (char& c : name) c = static_cast<char>(std::tolower(c));
  return "state=\"" + name + '"';
}

void append_job_totals(MetricsPage& page, const JobCensus& census) {
  page.describe("rallypoint_jobs", "gauge", "Jobs by state. Ended jobs count until they are forgotten.");
  for (int state = v1::JOB_QUEUED; state <= v1::JobState_MAX; ++state)
    page.value("rallypoint_jobs", static_cast<double>(census.by_state[state]),
               "{" + state_label(static_cast<v1::JobState>(state)) + "}");
  page.gauge("rallypoint_jobs_without_series", static_cast<double>(census.omitted),
             "Jobs that wait or run and have no series, because their number is limited.");
}

struct JobMetric {
  std::string_view name, help;
  bool (*is_known)(const JobFigures&);
  double (*value)(const JobFigures&);
};

bool is_always_known(const JobFigures&) {
  return true;
}
bool has_job_steps(const JobFigures& job) {
  return job.steps.workers != 0;
}
bool has_job_lag(const JobFigures& job) {
  return has_job_steps(job) && !job.is_counted;
}
bool has_job_goodput(const JobFigures& job) {
  return job.certainty != v1::JobSummary::UNKNOWN;
}

constexpr JobMetric kJobMetrics[] = {
    {"rallypoint_job_nodes", "Nodes in the job's round, or ready for the round that forms.", is_always_known,
     [](const JobFigures& job) -> double { return job.nodes; }},
    {"rallypoint_job_min_nodes", "Nodes that a round needs.", is_always_known,
     [](const JobFigures& job) -> double { return job.min_nodes; }},
    {"rallypoint_job_max_nodes", "Nodes that a round may have.", is_always_known,
     [](const JobFigures& job) -> double { return job.max_nodes; }},
    {"rallypoint_job_restarts_total", "Restarts since the job was launched.", is_always_known,
     [](const JobFigures& job) -> double { return job.restarts; }},
    {"rallypoint_job_goodput_ratio",
     "The share of the job's time that was not lost. It is missing while it is unknown.", has_job_goodput,
     [](const JobFigures& job) { return job.goodput; }},
    {"rallypoint_job_step", "The median step of the workers.", has_job_steps,
     [](const JobFigures& job) { return static_cast<double>(job.steps.median); }},
    {"rallypoint_job_lag_steps", "How far the slowest worker is behind the median.", has_job_lag,
     [](const JobFigures& job) {
       return static_cast<double>(rendezvous::lag_of(job.steps.lowest, job.steps.median));
     }},
    {"rallypoint_job_steps_per_second", "The recent rate of the median step.", has_job_steps,
     [](const JobFigures& job) { return job.steps_per_second; }},
    {"rallypoint_job_step_age_seconds", "The time since any worker made a step.", has_job_steps,
     [](const JobFigures& job) { return static_cast<double>(job.step_age_us) / 1e6; }},
    {"rallypoint_job_stalled", "Whether workers have made no step for much longer than usual.",
     is_always_known,
     [](const JobFigures& job) -> double { return rendezvous::status_of(job) == "stalled"; }},
    {"rallypoint_job_slow", "Whether the job has a straggler or runs at less than half of its usual rate.",
     is_always_known, [](const JobFigures& job) -> double { return rendezvous::status_of(job) == "slow"; }},
};

void append_lost_time(MetricsPage& page, const std::string& run, const rendezvous::Lost& lost) {
  for (const auto& [part, us] : {std::pair("detection", lost.detection_us),
                                 {"rendezvous", lost.rendezvous_us},
                                 {"startup", lost.startup_us},
                                 {"repeated", lost.repeated_us},
                                 {"paused", lost.paused_us}})
    page.value("rallypoint_job_lost_seconds", static_cast<double>(us) / 1e6,
               "{" + run + ",part=\"" + part + "\"}");
}

}  // namespace

void append_job_census(std::string& out, const JobCensus& census, const auth::Policy& policy,
                       auth::Caller caller) {
  MetricsPage page(out);
  append_job_totals(page, census);
  std::vector<std::pair<std::string, const JobFigures*>> jobs;  // with their labels
  for (const auto& [id, figures] : census.measured)
    if (policy.check_run(caller, auth::Access::kRead, id).is_ok()) jobs.emplace_back(run_label(id), &figures);
  std::vector<std::string> troubles;  // their labels
  for (const auto& [run, job] : jobs)
    if (job->trouble != v1::JobSummary::NONE)
      troubles.push_back(run + "," + metric_label("status", rendezvous::status_of(*job)));
  const std::string failed =
      metric_label("status", rendezvous::trouble_row(v1::JobSummary::JUST_FAILED)->status);
  for (const std::string& id : census.just_failed)
    if (policy.check_run(caller, auth::Access::kRead, id).is_ok())
      troubles.push_back(run_label(id) + "," + failed);
  if (!troubles.empty())
    page.describe("rallypoint_job_needs_attention", "gauge",
                  "1 for a job that needs attention, with the status that the console shows.");
  for (const std::string& labels : troubles)
    page.value("rallypoint_job_needs_attention", 1, "{" + labels + "}");
  if (jobs.empty()) return;

  page.describe("rallypoint_job_state", "gauge", "1 for the state that the job is in.");
  for (const auto& [run, job] : jobs)
    page.value("rallypoint_job_state", 1, "{" + run + "," + state_label(job->state) + "}");
  for (const JobMetric& metric : kJobMetrics) {
    page.describe(metric.name, metric.name.ends_with("_total") ? "counter" : "gauge", metric.help);
    for (const auto& [run, job] : jobs)
      if (metric.is_known(*job)) page.value(metric.name, metric.value(*job), "{" + run + "}");
  }
  page.describe("rallypoint_job_lost_seconds", "gauge",
                "Time that was lost since the job was launched, by part.");
  for (const auto& [run, job] : jobs)
    if (job->has_account) append_lost_time(page, run, job->lost);
}

}  // namespace rallypoint::server
