// SlicePacer: how much of a thread's time goes to long work: long reads, history for watchers, backups.
//
// A put needs three turns of the leader and two of a follower, and each may have to wait for long work. A
// loop that never sleeps also takes the core from the log's thread. So while other clients are active, long
// work runs for kBurst and then pauses for twice as long as it has run. Otherwise it runs without pauses.
//
// Pure: the owner passes the time in.
#pragma once

#include <algorithm>
#include <cstdint>
#include <utility>

#include "raft/base/units.h"

namespace rallypoint::server {

class SlicePacer {
 public:
  static constexpr Duration kBurst = Duration::micros(200);
  static constexpr Duration kBurstAlone = Duration::micros(500);
  /// Other clients count as active for this long after one of them was served.
  static constexpr Duration kActiveFor = Duration::millis(10);
  /// A slice may seem long only because the process did not run.
  static constexpr Duration kPauseMax = Duration::millis(20);

  /// `served` is a counter that changes whenever other work is done.
  void observe(uint64_t served, Instant now) {
    if (std::exchange(served_, served) != served) active_until_ = now + kActiveFor;
  }
  /// No long work runs before this time.
  [[nodiscard]] Instant paused_until() const { return paused_until_; }
  /// How long it may run in a turn whose other work took `other_work`. It keeps its share of an overloaded
  /// loop, or watchers would never catch up.
  [[nodiscard]] Duration budget(Instant now, Duration other_work) const {
    return std::max(now < active_until_ ? kBurst : kBurstAlone,
                    Duration::micros(std::min(other_work, kPauseMax).us / 2));
  }
  /// Long work has run during this time.
  void ran(Instant from, Instant to) {
    if (to - from < kBurst || active_until_ <= from) return;
    paused_until_ = to + std::min(Duration::micros(2 * (to - from).us), kPauseMax);
  }

 private:
  uint64_t served_ = 0;
  Instant active_until_;
  Instant paused_until_;
};

}  // namespace rallypoint::server
