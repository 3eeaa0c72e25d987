// TimeTrack: the recent history of one thing, as points of equal length in several resolutions. Each sample
// goes into one point of each resolution, and each resolution keeps a fixed number of points. So a track has
// a fixed largest size, and a young one is small.
//
// A slot is a time divided by the length of a point. Times must not be negative or go back.
//
// Pure; owned by SeriesStore.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <deque>

#include "raft/base/units.h"

namespace rallypoint::server {

struct TrackResolution {
  Duration interval;
  int64_t points;
  [[nodiscard]] constexpr int64_t slot_of(Instant time) const { return time.us / interval.us; }
};

/// Five minutes, an hour, four hours and a day.
inline constexpr std::array<TrackResolution, 4> kTrackResolutions = {{{Duration::seconds(2), 150},
                                                                      {Duration::seconds(10), 360},
                                                                      {Duration::seconds(60), 240},
                                                                      {Duration::seconds(300), 288}}};

/// A default `Point` is a gap. `point.merge(later)` makes it cover the next interval too.
template <class Point>
class TimeTrack {
 public:
  explicit TimeTrack(Instant now) : first_sample_(now), last_sample_(now) {}

  /// Merges the sample into the points that contain `now`.
  void add(Instant now, const Point& sample) {
    last_sample_ = now;
    for (size_t level = 0; level < levels_.size(); ++level) {
      const TrackResolution& resolution = kTrackResolutions[level];
      std::deque<Point>& points = levels_[level];
      const int64_t slot = resolution.slot_of(now);
      const int64_t added = points.empty() ? 1 : std::min(slot - last_slots_[level], resolution.points);
      for (int64_t i = 0; i < added; ++i) {
        if (std::ssize(points) == resolution.points) points.pop_front();
        points.emplace_back();
      }
      last_slots_[level] = slot;
      points.back().merge(sample);
    }
  }

  /// Calls `change(point, overlap)` for each point that shares some time with the span.
  template <class Change>
  void amend(Instant from, Instant to, const Change& change) {
    for (size_t level = 0; level < levels_.size(); ++level) {
      const TrackResolution& resolution = kTrackResolutions[level];
      const int64_t first = first_slot(level);
      const int64_t last = std::min(resolution.slot_of(to), last_slots_[level]);
      for (int64_t slot = std::max(first, resolution.slot_of(from)); slot <= last; ++slot) {
        const Instant start{slot * resolution.interval.us};
        const Duration overlap = std::min(to, start + resolution.interval) - std::max(from, start);
        if (overlap.us > 0) change(levels_[level][static_cast<size_t>(slot - first)], overlap);
      }
    }
  }

  /// The points of `count` slots as one.
  [[nodiscard]] Point merged(size_t level, int64_t from_slot, int64_t count) const {
    Point sum;
    const int64_t first = first_slot(level);
    const int64_t end = std::min(from_slot + count, last_slots_[level] + 1);
    for (int64_t slot = std::max(first, from_slot); slot < end; ++slot)
      sum.merge(levels_[level][static_cast<size_t>(slot - first)]);
    return sum;
  }

  /// True if this resolution has dropped no point from the slot on.
  [[nodiscard]] bool keeps(size_t level, int64_t slot) const {
    return first_slot(level) <= std::max(slot, kTrackResolutions[level].slot_of(first_sample_));
  }
  [[nodiscard]] Instant first_sample() const { return first_sample_; }
  [[nodiscard]] Instant last_sample() const { return last_sample_; }
  [[nodiscard]] size_t points() const {
    size_t count = 0;
    for (const auto& points : levels_) count += points.size();
    return count;
  }

 private:
  [[nodiscard]] int64_t first_slot(size_t level) const {
    return last_slots_[level] + 1 - std::ssize(levels_[level]);
  }

  std::array<std::deque<Point>, kTrackResolutions.size()> levels_;
  std::array<int64_t, kTrackResolutions.size()> last_slots_{};  ///< of the newest point of each level
  Instant first_sample_;
  Instant last_sample_;
};

}  // namespace rallypoint::server
