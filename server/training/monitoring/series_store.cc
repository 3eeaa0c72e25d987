#include "server/training/monitoring/series_store.h"

#include <algorithm>
#include <vector>

#include "rendezvous/series.pb.h"

namespace rallypoint::server {
namespace {

static_assert(sizeof(JobPoint) == 48, "the header and the manual state the memory limit");

constexpr int kSeriesJobsMax = 200;
constexpr int64_t kSeriesPointsMax = 360;
constexpr Duration kSeriesWindowDefault = Duration::seconds(3600);
/// The most that each part of an answer takes as JSON, which is longer than protobuf's encoding.
constexpr int64_t kSeriesBytesMax = 100'000, kSeriesFrameBytes = 600, kFloatBytes = 16, kDoubleBytes = 25;
constexpr int64_t kJobNamesBytes = 120, kRateNameBytes = 20;

/// A step is overdue after this many times the duration of the last one, but not before kOverdueMin.
constexpr int64_t kOverdueFactor = 3;
constexpr Duration kOverdueMin = Duration::seconds(5);
/// Taken for the duration of a step until one has been seen.
constexpr Duration kUnknownStepTime = Duration::seconds(100);

constexpr float kGap = std::numeric_limits<float>::quiet_NaN();

double in_seconds(Duration duration) {
  return static_cast<double>(duration.us) / 1e6;
}

/// The time axis of an answer. Each of its points merges `width` slots of one resolution.
struct SeriesAxis {
  size_t level = 0;
  int64_t width = 1;
  int64_t first_slot = 0;
  int64_t points = 0;

  template <class Point>
  [[nodiscard]] Point point(const TimeTrack<Point>& track, int64_t index) const {
    return track.merged(level, first_slot + index * width, width);
  }
};

struct SeriesWindow {
  Instant end;
  Duration length;
  Instant first_sample;  ///< of all tracks in the answer, or `end`

  /// Points begin at multiples of their length, so that they are the same in the next answer.
  [[nodiscard]] SeriesAxis axis(size_t level, int64_t width) const {
    const int64_t interval_us = kTrackResolutions[level].interval.us * width;
    const int64_t last = end.us / interval_us;
    const int64_t points =
        std::min((length.us + interval_us - 1) / interval_us, last - first_sample.us / interval_us + 1);
    return {level, width, (last + 1 - points) * width, points};
  }

  /// Returns false if the track has no sample in the window.
  template <class Point>
  bool include(const TimeTrack<Point>& track) {
    if (track.last_sample() < end - length || end < track.first_sample()) return false;
    first_sample = std::min(first_sample, track.first_sample());
    return true;
  }
};

int64_t series_points_max(const v1::SeriesRequest& request) {
  const int64_t jobs = request.jobs_size();
  const int64_t names = jobs * (request.rates_only() ? kRateNameBytes : kJobNamesBytes);
  const int64_t per_point = jobs * (request.rates_only() ? kFloatBytes : 3 * (kFloatBytes + kDoubleBytes)) +
                            (request.member() ? 6 * kFloatBytes + 2 * kDoubleBytes : 1);
  const int64_t wanted = request.points_max() == 0 ? kSeriesPointsMax : request.points_max();
  return std::min({wanted, kSeriesPointsMax, (kSeriesBytesMax - kSeriesFrameBytes - names) / per_point});
}

void append_job_point(const JobPoint& point, bool rates_only, v1::JobSeries& series) {
  const bool is_gap = point.lanes[0].step == JobPoint::kNoStep;
  const auto step = [&](size_t lane) { return is_gap ? kGap : static_cast<double>(point.lanes[lane].step); };
  const auto rate = [&](size_t lane) {
    const JobPoint::Lane& counted = point.lanes[lane];
    return is_gap || counted.known_s == 0 ? kGap : counted.advance / counted.known_s;
  };
  series.add_median_rate(rate(1));
  if (rates_only) return;
  series.add_lowest_rate(rate(0));
  series.add_highest_rate(rate(2));
  series.add_lowest_step(step(0));
  series.add_median_step(step(1));
  series.add_highest_step(step(2));
}

/// Interpolates within the bucket, as Prometheus does.
float quantile_ms(const Histogram::Picture& picture, double share) {
  if (picture.count() == 0) return kGap;
  double left = share * static_cast<double>(picture.count());
  for (size_t bucket = 0; bucket < Histogram::kBounds; ++bucket) {
    const auto count = static_cast<double>(picture.counts[bucket]);
    if (left <= count) {
      const double low = bucket == 0 ? 0 : in_seconds(Histogram::bound(bucket - 1));
      return static_cast<float>(1e3 * (low + (in_seconds(Histogram::bound(bucket)) - low) * left / count));
    }
    left -= count;
  }
  return static_cast<float>(1e3 * in_seconds(Histogram::bound(Histogram::kBounds - 1)));
}

void append_member_point(const MemberPoint& point, v1::MemberSeries& series) {
  const MemberSample& counts = point.counts;
  const auto sampled = [&](uint64_t value) { return point.is_sampled ? static_cast<double>(value) : kGap; };
  series.add_requests_per_s(
      point.length.us == 0 ? kGap : static_cast<float>(sampled(counts.requests) / in_seconds(point.length)));
  series.add_latency_p50_ms(quantile_ms(counts.writes, 0.5));
  series.add_latency_p99_ms(quantile_ms(counts.writes, 0.99));
  series.add_fsync_p50_ms(quantile_ms(counts.syncs, 0.5));
  series.add_fsync_p99_ms(quantile_ms(counts.syncs, 0.99));
  series.add_live_bytes(sampled(counts.live_bytes));
  series.add_old_bytes(sampled(counts.old_bytes));
  series.add_elections(static_cast<float>(sampled(counts.elections)));
}

}  // namespace

void MemberPoint::merge(const MemberPoint& later) {
  if (!later.is_sampled) return;
  is_sampled = true;
  length.us += later.length.us;
  counts.requests += later.counts.requests;
  counts.elections += later.counts.elections;
  for (size_t bucket = 0; bucket < counts.writes.counts.size(); ++bucket) {
    counts.writes.counts[bucket] += later.counts.writes.counts[bucket];
    counts.syncs.counts[bucket] += later.counts.syncs.counts[bucket];
  }
  counts.live_bytes = later.counts.live_bytes;
  counts.old_bytes = later.counts.old_bytes;
}

void JobPoint::merge(const JobPoint& later) {
  for (size_t lane = 0; lane < lanes.size(); ++lane) {
    if (later.lanes[lane].step != kNoStep) lanes[lane].step = later.lanes[lane].step;
    lanes[lane].advance += later.lanes[lane].advance;
    lanes[lane].known_s += later.lanes[lane].known_s;
  }
}

void SeriesStore::add(Instant now, const MemberSample& sample) {
  if (!member_) member_.emplace(now);
  const MemberSample last = std::exchange(last_member_sample_, sample);
  MemberPoint point{.length = now - member_->last_sample(), .counts = sample, .is_sampled = true};
  point.counts.requests -= last.requests;
  point.counts.elections -= last.elections;
  for (size_t bucket = 0; bucket < last.writes.counts.size(); ++bucket) {
    point.counts.writes.counts[bucket] -= last.writes.counts[bucket];
    point.counts.syncs.counts[bucket] -= last.syncs.counts[bucket];
  }
  member_->add(now, point);
  while (forget_oldest_job(ordinary_, now - kWindowMax) || forget_oldest_job(preferred_, now - kWindowMax)) {
  }
}

void SeriesStore::add(Instant now, std::string_view job, const JobSample& sample) {
  auto it = jobs_.find(job);
  if (it == jobs_.end()) {
    if (jobs_.size() >= kJobsMax && !make_room(now, job)) return;
    it = jobs_.emplace(job, Job{TimeTrack<JobPoint>(now), sample.created_us}).first;
  }
  ByLastSample& index = index_of(job);
  index.erase({it->second.track.last_sample(), it->first});
  if (it->second.created_us != sample.created_us) it->second = {TimeTrack<JobPoint>(now), sample.created_us};
  it->second.add(now, sample);
  index.emplace(now, it->first);
}

void SeriesStore::prefer(std::set<std::string, std::less<>> jobs) {
  if (jobs == preferred_ids_) return;
  preferred_ids_ = std::move(jobs);
  ordinary_.clear();
  preferred_.clear();
  for (const auto& [id, job] : jobs_) index_of(id).emplace(job.track.last_sample(), id);
}

bool SeriesStore::make_room(Instant now, std::string_view job) {
  const Instant stale = now - kReplaceableAfter;
  if (forget_oldest_job(ordinary_, stale)) return true;
  if (preferred_.size() > kProtectedJobsMax && forget_oldest_job(preferred_, stale)) return true;
  return preferred_ids_.contains(job) && forget_oldest_job(ordinary_, now + Duration::micros(1));
}

bool SeriesStore::forget_oldest_job(ByLastSample& index, Instant time) {
  if (index.empty() || index.begin()->first >= time) return false;
  const auto oldest = jobs_.find(index.begin()->second);
  index.erase(index.begin());
  jobs_.erase(oldest);
  return true;
}

void SeriesStore::Job::add(Instant now, const JobSample& sample) {
  const Instant previous_sample = track.last_sample();
  JobPoint point;
  for (size_t lane = 0; lane < paces.size(); ++lane) point.lanes[lane].step = sample.steps[lane];
  track.add(now, point);
  const bool is_same_attempt = std::exchange(attempt, sample.attempt) == sample.attempt;
  for (size_t lane = 0; lane < paces.size(); ++lane) {
    // A step also falls when a worker that is behind sends its first report.
    if (is_same_attempt && sample.steps[lane] >= paces[lane].step)
      follow(lane, previous_sample, now, sample);
    else
      paces[lane] = {sample.steps[lane], now - sample.ages[lane], kUnknownStepTime, now, now};
  }
}

/// Spreads new steps over the time that they took. Otherwise a job that reports less often than once a point
/// would alternate between zero and a peak.
void SeriesStore::Job::follow(size_t lane, Instant previous_sample, Instant now, const JobSample& sample) {
  const int64_t step = sample.steps[lane];
  Pace& pace = paces[lane];
  const auto mark_known = [&](Instant until) {
    track.amend(pace.known_until, until, [&](JobPoint& point, Duration overlap) {
      point.lanes[lane].known_s += static_cast<float>(in_seconds(overlap));
    });
    pace.known_until = std::max(pace.known_until, until);
  };
  if (step == pace.step) {
    if (now - pace.reached > std::max(Duration::micros(kOverdueFactor * pace.last_step_took.us), kOverdueMin))
      mark_known(now);
    return;
  }
  const Instant earliest = std::max(previous_sample, pace.reached + Duration::micros(1));
  const Instant reached = std::max(now - sample.ages[lane], earliest);
  pace.last_step_took = reached - pace.reached;
  const double rate =
      (static_cast<double>(step) - static_cast<double>(pace.step)) / in_seconds(pace.last_step_took);
  track.amend(std::max(pace.reached, pace.followed_since), reached, [&](JobPoint& point, Duration overlap) {
    point.lanes[lane].advance += static_cast<float>(rate * in_seconds(overlap));
  });
  mark_known(reached);
  pace.step = step;
  pace.reached = reached;
}

Status SeriesStore::read(const v1::SeriesRequest& request, Instant now, int64_t wall_us,
                         const std::function<bool(std::string_view)>& may_read,
                         v1::SeriesResponse& response) const {
  if (request.jobs_size() > kSeriesJobsMax)
    return Status::invalid_argument("jobs: the request names " + std::to_string(request.jobs_size()) +
                                    "; ask for at most " + std::to_string(kSeriesJobsMax) + " at a time");
  const Instant end = std::max(now - Duration::seconds(request.end_age_s()), Instant{});
  const Duration length =
      request.window_s() == 0 ? kSeriesWindowDefault : Duration::seconds(request.window_s());
  SeriesWindow window{end, std::min(length, kWindowMax), end};
  const bool has_member = request.member() && member_ && window.include(*member_);
  std::vector<const TimeTrack<JobPoint>*> tracks;
  for (const std::string& job : request.jobs()) {
    const auto it = jobs_.find(job);
    const bool is_included = it != jobs_.end() && may_read(job) && window.include(it->second.track);
    tracks.push_back(is_included ? &it->second.track : nullptr);
  }

  const auto is_kept = [&](size_t level) {
    const SeriesAxis axis = window.axis(level, 1);
    const auto keeps = [&](const auto* track) { return !track || track->keeps(level, axis.first_slot); };
    return keeps(has_member ? &*member_ : nullptr) && std::all_of(tracks.begin(), tracks.end(), keeps);
  };
  size_t level = 0;
  while (level + 1 < kTrackResolutions.size() && !is_kept(level)) ++level;
  const int64_t points_max = series_points_max(request);
  SeriesAxis axis = window.axis(level, 1);
  while (axis.points > points_max) axis = window.axis(level, axis.width + 1);

  const int64_t slot_us = kTrackResolutions[level].interval.us;
  response.set_wall_us(wall_us);
  response.set_start_wall_us(wall_us - (now.us - axis.first_slot * slot_us));
  response.set_interval_s(static_cast<uint32_t>(axis.width * slot_us / 1'000'000));
  response.set_points(static_cast<uint32_t>(axis.points));
  for (int64_t i = 0; has_member && i < axis.points; ++i)
    append_member_point(axis.point(*member_, i), *response.mutable_member());
  for (const TimeTrack<JobPoint>* track : tracks) {
    v1::JobSeries& series = *response.add_jobs();
    for (int64_t i = 0; track != nullptr && i < axis.points; ++i)
      append_job_point(axis.point(*track, i), request.rates_only(), series);
  }
  return Status::ok();
}

size_t SeriesStore::job_points() const {
  size_t count = 0;
  for (const auto& [id, job] : jobs_) count += job.track.points();
  return count;
}

}  // namespace rallypoint::server
