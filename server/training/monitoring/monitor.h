// Monitor: samples the member and its jobs once a second, for Series.Read and /metrics.
//
// A member that is catching up or has no leader samples no jobs. Its state may be old, so that jobs would
// seem to hang, and it may not know yet who may read them.
//
// Owned by TrainingCalls. Any thread may call the const methods, and the loop never waits for one of them.
#pragma once

#include <functional>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "server/node/requests/call_service.h"
#include "server/training/monitoring/series_store.h"

namespace rallypoint::rendezvous {
class JobBook;
}

namespace rallypoint::server {

struct JobCensus;

class Monitor final : public ServiceMonitor {
 public:
  /// Further jobs have no series until one of these ends or has less trouble than they. Queued jobs never
  /// have any.
  static constexpr size_t kJobsMax = SeriesStore::kJobsMax;
  /// The search for jobs that have begun visits so many in one sample, and continues in the next.
  static constexpr size_t kSearchedJobsMax = 2000;

  using ClusterTime = std::function<Instant(const StateMachine& machine, Instant now)>;
  /// `clock` must outlive the monitor.
  Monitor(const Clock* clock, ClusterTime cluster_now)
      : clock_(clock), cluster_now_(std::move(cluster_now)) {}

  [[nodiscard]] bool is_due(Instant now) const override { return next_sample_ <= now; }
  /// It stays due if a reader holds the lock.
  void sample(const ClusterView& view, const RequestContext& context, bool is_current) override;
  [[nodiscard]] Result<Bytes> read_series(const auth::Policy& policy, auth::Caller caller,
                                          std::string_view request) const override;
  void append_metrics(std::string& out, const auth::Policy& policy, auth::Caller caller) const override;

 private:
  struct Candidate;
  /// Updates followed_ and returns those jobs, the most urgent first. `begun` jobs wait or run.
  std::vector<Candidate> choose_jobs(const rendezvous::JobBook& jobs, size_t begun, Instant cluster_time);
  [[nodiscard]] JobCensus sample_jobs(const rendezvous::JobBook& jobs, Instant now, Instant cluster_time);

  const Clock* const clock_;
  const ClusterTime cluster_now_;
  Instant next_sample_;
  std::set<std::string, std::less<>> followed_;  ///< the jobs of the last sample
  std::string searched_until_;

  mutable std::mutex mutex_;  ///< guards the following
  SeriesStore series_;
  std::shared_ptr<const JobCensus> census_;              ///< null while no jobs are sampled
  std::shared_ptr<const std::vector<LimitUse>> limits_;  ///< likewise
  uint64_t member_id_ = 0;
  uint64_t quota_bytes_ = 0;
  int64_t start_wall_us_ = 0;
};

}  // namespace rallypoint::server
