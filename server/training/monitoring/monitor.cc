#include "server/training/monitoring/monitor.h"

#include <algorithm>
#include <tuple>

#include "rendezvous/job/job_book.h"
#include "rendezvous/job/job_troubles.h"
#include "rendezvous/series.pb.h"
#include "server/node/limit_metrics.h"
#include "server/training/monitoring/job_metrics.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {
namespace {

constexpr Duration kSampleInterval = Duration::seconds(1);

bool is_in_round(v1::JobState state) {
  return state == v1::JOB_RUNNING || state == v1::JOB_DEGRADED || state == v1::JOB_CHECKPOINTING;
}

bool waits_or_runs(v1::JobState state) {
  return is_in_round(state) || state == v1::JOB_FORMING || state == v1::JOB_RESTARTING;
}

}  // namespace

struct Monitor::Candidate {
  Candidate(const rendezvous::Job& of, Instant cluster_time, bool followed)
      : job(&of), is_followed(followed), created_us(of.row().created_wall_us()) {
    const rendezvous::JobFigures figures = rendezvous::measure_job(of, cluster_time);
    severity = rendezvous::trouble_severity(figures.trouble);
    has_restarted = figures.restarts != 0;
  }

  [[nodiscard]] bool is_healthy() const { return severity == 0 && !has_restarted; }
  /// Among equals, a job keeps its series, so that they are not broken. The youngest gives way first, so that
  /// the trials of a sweep displace each other.
  [[nodiscard]] auto urgency() const { return std::tuple(severity, has_restarted, is_followed, -created_us); }

  const rendezvous::Job* job;
  int severity = 0;
  bool has_restarted = false;  ///< A restart can begin and end between two samples.
  bool is_followed;
  int64_t created_us;
};

void Monitor::sample(const ClusterView& view, const RequestContext& context, bool is_current) {
  const std::unique_lock lock(mutex_, std::try_to_lock);
  if (!lock.owns_lock()) return;
  const Instant now = clock_->monotonic();
  next_sample_ = Instant{now.us - now.us % kSampleInterval.us} + kSampleInterval;
  member_id_ = view.member_id;
  quota_bytes_ = static_cast<uint64_t>(view.quota_bytes);
  start_wall_us_ = view.start_unix_ns / 1000;
  series_.add(now, {.requests = view.requests,
                    .elections = view.leader_changes,
                    .writes = view.writes,
                    .syncs = view.wal_syncs,
                    .live_bytes = view.store.newest_bytes,
                    .old_bytes = view.db_bytes_in_use - view.store.newest_bytes});
  limits_ = is_current ? view.limits : nullptr;
  const Instant cluster_time = cluster_now_(context.machine, context.now);
  census_ =
      is_current
          ? std::make_shared<JobCensus>(sample_jobs(rally_of(context.machine).jobs(), now, cluster_time))
          : nullptr;
}

JobCensus Monitor::sample_jobs(const rendezvous::JobBook& jobs, Instant now, Instant cluster_time) {
  JobCensus census;
  size_t begun = 0;
  for (int number = v1::JOB_QUEUED; number <= v1::JobState_MAX; ++number) {
    const auto state = static_cast<v1::JobState>(number);
    census.by_state[number] = jobs.count(state);
    if (waits_or_runs(state)) begun += jobs.count(state);
  }
  std::vector<Candidate> chosen = choose_jobs(jobs, begun, cluster_time);
  for (const rendezvous::Job* job :
       jobs.failed_since(rendezvous::just_failed_since_us(cluster_time), kJobsMax))
    census.just_failed.push_back(job->row().id());
  census.omitted = begun - followed_.size();
  std::set<std::string, std::less<>> preferred(census.just_failed.begin(), census.just_failed.end());
  for (const Candidate& candidate : chosen)
    if (!candidate.is_healthy()) preferred.insert(candidate.job->row().id());
  series_.prefer(std::move(preferred));
  // Healthy jobs come first, so that the one that was displaced has the oldest sample when room is needed.
  std::ranges::reverse(chosen);
  for (const Candidate& candidate : chosen) {
    const rendezvous::Job& job = *candidate.job;
    const std::string& id = job.row().id();
    const rendezvous::JobFigures figures = rendezvous::measure_job(job, cluster_time);
    census.measured.emplace_back(id, figures);
    const rendezvous::Progress::Steps& steps = figures.steps;
    if (!is_in_round(figures.state) || steps.workers == 0 || job.reported_attempt() != job.row().attempt())
      continue;
    const auto age = [&](int64_t since_us) {
      return since_us == 0 ? Duration() : cluster_time - Instant{since_us};
    };
    series_.add(
        now, id,
        {.created_us = job.row().created_wall_us(),
         .attempt = job.row().attempt(),
         .steps = {steps.lowest, steps.median, steps.highest},
         .ages = {age(steps.lowest_since_us), age(steps.median_since_us), age(steps.highest_since_us)}});
  }
  std::ranges::sort(census.measured, [](const auto& a, const auto& b) { return a.first < b.first; });
  return census;
}

std::vector<Monitor::Candidate> Monitor::choose_jobs(const rendezvous::JobBook& jobs, size_t begun,
                                                     Instant cluster_time) {
  std::vector<Candidate> candidates;
  const auto consider = [&](std::string_view id, bool is_followed) {
    const rendezvous::Job* job = jobs.find(id);
    if (job != nullptr && waits_or_runs(job->row().state()))
      candidates.emplace_back(*job, cluster_time, is_followed);
  };
  for (const std::string& id : followed_) consider(id, true);
  const auto& ids = jobs.unfinished();
  auto it = ids.upper_bound(searched_until_);
  for (size_t left = std::min(ids.size(), kSearchedJobsMax); left > 0 && candidates.size() < begun;
       --left, ++it) {
    if (it == ids.end()) it = ids.begin();
    if (!followed_.contains(*it)) consider(*it, false);
    searched_until_ = *it;
  }
  std::ranges::sort(candidates, std::greater(), &Candidate::urgency);
  while (candidates.size() > kJobsMax) candidates.pop_back();
  followed_.clear();
  for (const Candidate& candidate : candidates) followed_.insert(candidate.job->row().id());
  return candidates;
}

Result<Bytes> Monitor::read_series(const auth::Policy& policy, auth::Caller caller,
                                   std::string_view request) const {
  v1::SeriesRequest parsed;
  if (!parsed.ParseFromArray(request.data(), static_cast<int>(request.size())))
    return Status::internal("grpc: error unmarshalling request: malformed " +
                            std::string(parsed.GetTypeName()));
  // As in /metrics, the token of a run does not see the member.
  if (parsed.member()) RALLY_RETURN_IF_ERROR(policy.check_user(caller));
  const auto may_read = [&](std::string_view job) {
    return policy.check_run(caller, auth::Access::kRead, job).is_ok();
  };
  v1::SeriesResponse response;
  {
    const std::lock_guard lock(mutex_);
    RALLY_RETURN_IF_ERROR(
        series_.read(parsed, clock_->monotonic(), clock_->wall_unix_ns() / 1000, may_read, response));
    response.set_member_id(member_id_);
    response.set_member_start_wall_us(start_wall_us_);
    if (parsed.member()) response.mutable_member()->set_quota_bytes(quota_bytes_);
  }
  return Bytes(response.SerializeAsString());
}

void Monitor::append_metrics(std::string& out, const auth::Policy& policy, auth::Caller caller) const {
  std::shared_ptr<const JobCensus> census;
  std::shared_ptr<const std::vector<LimitUse>> limits;
  {
    const std::lock_guard lock(mutex_);
    census = census_;
    limits = limits_;
  }
  if (limits != nullptr) append_limit_metrics(out, *limits, policy, caller);
  if (census != nullptr) append_job_census(out, *census, policy, caller);
}

}  // namespace rallypoint::server
