// SeriesStore: the time series of one member and of the jobs that it has seen report steps. It answers
// Series.Read (rendezvous/series.proto). Nothing of it is replicated or stored.
//
// A job has at most 1,038 points of 48 bytes, whatever its number of ranks, so all jobs take at most 27 MB.
//
// Pure and single-threaded. Monitor owns it and passes the monotonic time in.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <limits>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/status.h"
#include "server/common/obs/histogram.h"
#include "server/training/monitoring/time_track.h"

namespace rallypoint::v1 {
class SeriesRequest;
class SeriesResponse;
}  // namespace rallypoint::v1

namespace rallypoint::server {

/// The counts are those since the member's start.
struct MemberSample {
  uint64_t requests = 0;
  uint64_t elections = 0;
  Histogram::Picture writes = {};
  Histogram::Picture syncs = {};
  uint64_t live_bytes = 0;
  uint64_t old_bytes = 0;
};

struct JobSample {
  int64_t created_us = 0;             ///< A job with the same id and another value starts new series.
  uint64_t attempt = 0;               ///< Steps of different attempts are not compared.
  std::array<int64_t, 3> steps = {};  ///< the lowest, the median and the highest
  std::array<Duration, 3> ages = {};  ///< since a worker reached each of them
};

struct MemberPoint {
  Duration length;  ///< The counts are those of so much time.
  MemberSample counts;
  bool is_sampled = false;
  void merge(const MemberPoint& later);
};

struct JobPoint {
  static constexpr int64_t kNoStep = std::numeric_limits<int64_t>::min();
  struct Lane {
    int64_t step = kNoStep;
    float advance = 0;  ///< steps that were made in `known_s` of this point's time
    float known_s = 0;
  };
  std::array<Lane, 3> lanes;
  void merge(const JobPoint& later);
};

class SeriesStore {
 public:
  /// Then a new job replaces the ordinary one that was sampled longest ago. If that was within
  /// kReplaceableAfter, only a preferred job does so, and another gets no series.
  static constexpr size_t kJobsMax = 500;
  /// Further preferred jobs are replaced after kReplaceableAfter too, so that failed jobs leave room for
  /// others.
  static constexpr size_t kProtectedJobsMax = kJobsMax / 2;
  static constexpr Duration kReplaceableAfter = Duration::seconds(60);
  static constexpr Duration kWindowMax = Duration::seconds(24 * 3600L);

  /// Also forgets the jobs whose last sample is older than kWindowMax.
  void add(Instant now, const MemberSample& sample);
  void add(Instant now, std::string_view job, const JobSample& sample);
  /// Replaces the set of preferred jobs. They need not have series yet.
  void prefer(std::set<std::string, std::less<>> jobs);

  /// Fills in the times and the columns. `wall_us` is the wall time at `now`. Fails if the request names too
  /// many jobs.
  Status read(const v1::SeriesRequest& request, Instant now, int64_t wall_us,
              const std::function<bool(std::string_view job)>& may_read, v1::SeriesResponse& response) const;

  [[nodiscard]] size_t jobs() const { return jobs_.size(); }
  /// The number of points of all jobs.
  [[nodiscard]] size_t job_points() const;

 private:
  /// Follows one of a job's three steps.
  struct Pace {
    int64_t step = 0;
    Instant reached;
    Duration last_step_took;
    Instant followed_since;
    Instant known_until;  ///< The time before this is in JobPoint::Lane::known_s.
  };
  struct Job {
    TimeTrack<JobPoint> track;
    int64_t created_us = 0;
    std::optional<uint64_t> attempt = {};
    std::array<Pace, 3> paces = {};
    void add(Instant now, const JobSample& sample);
    void follow(size_t lane, Instant previous_sample, Instant now, const JobSample& sample);
  };

  /// The views point to keys of jobs_.
  using ByLastSample = std::set<std::pair<Instant, std::string_view>>;

  ByLastSample& index_of(std::string_view job) {
    return preferred_ids_.contains(job) ? preferred_ : ordinary_;
  }
  /// Returns false if no job gives way to this one.
  bool make_room(Instant now, std::string_view job);
  /// Returns false if no job of the index was last sampled before `time`.
  bool forget_oldest_job(ByLastSample& index, Instant time);

  std::optional<TimeTrack<MemberPoint>> member_;
  MemberSample last_member_sample_;
  std::map<std::string, Job, std::less<>> jobs_;
  std::set<std::string, std::less<>> preferred_ids_;
  ByLastSample ordinary_, preferred_;  ///< Each job is in index_of() its id.
};

}  // namespace rallypoint::server
