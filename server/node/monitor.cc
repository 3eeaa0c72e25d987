#include "server/node/monitor.h"

#include "rendezvous/job/job_book.h"
#include "rendezvous/series.pb.h"
#include "server/node/limit_metrics.h"
#include "server/obs/job_metrics.h"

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

void Monitor::sample(const ClusterView& view, const rendezvous::JobBook* jobs, Instant cluster_time) {
  const std::unique_lock lock(mutex_, std::try_to_lock);
  if (!lock.owns_lock()) return;
  const Instant now = clock_.monotonic();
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
  limits_ = jobs == nullptr ? nullptr : view.limits;
  census_ = jobs == nullptr ? nullptr : std::make_shared<JobCensus>(sample_jobs(*jobs, now, cluster_time));
}

JobCensus Monitor::sample_jobs(const rendezvous::JobBook& jobs, Instant now, Instant cluster_time) {
  JobCensus census;
  size_t begun = 0;
  for (int number = v1::JOB_QUEUED; number <= v1::JobState_MAX; ++number) {
    const auto state = static_cast<v1::JobState>(number);
    census.by_state[number] = jobs.count(state);
    if (waits_or_runs(state)) begun += jobs.count(state);
  }
  std::erase_if(followed_, [&](const std::string& id) {
    const rendezvous::Job* job = jobs.find(id);
    return job == nullptr || !waits_or_runs(job->row().state());
  });
  find_new_jobs(jobs, begun);
  for (const rendezvous::Job* job :
       jobs.failed_since(rendezvous::just_failed_since_us(cluster_time), kJobsMax))
    census.just_failed.push_back(job->row().id());
  census.omitted = begun - followed_.size();
  for (const std::string& id : followed_) {
    const rendezvous::Job& job = *jobs.find(id);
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
  return census;
}

void Monitor::find_new_jobs(const rendezvous::JobBook& jobs, size_t begun) {
  const auto& ids = jobs.unfinished();
  auto it = ids.upper_bound(searched_until_);
  for (size_t left = std::min(ids.size(), kSearchedJobsMax);
       left > 0 && followed_.size() < std::min(begun, kJobsMax); --left, ++it) {
    if (it == ids.end()) it = ids.begin();
    if (waits_or_runs(jobs.find(*it)->row().state())) followed_.emplace(*it);
    searched_until_ = *it;
  }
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
        series_.read(parsed, clock_.monotonic(), clock_.wall_unix_ns() / 1000, may_read, response));
    response.set_member_id(member_id_);
    response.set_member_start_wall_us(start_wall_us_);
    if (parsed.member()) response.mutable_member()->set_quota_bytes(quota_bytes_);
  }
  return Bytes(response.SerializeAsString());
}

void Monitor::append_job_metrics(std::string& out, const auth::Policy& policy, auth::Caller caller) const {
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
