// TickPlanner: decides when the node loop ticks next, and how many Raft ticks have passed by then.
//
// A busy member wakes up for every tick. A hundred wake-ups a second would be most of an idle member's cost,
// so an idle member sleeps for up to ten ticks and counts them together. Ticks that were missed because the
// process was paused do not count: it could not hear its leader during that time either.
//
// Owned by the node loop, which passes the time in.
#pragma once

#include <algorithm>
#include <cstdint>
#include <utility>

#include "raft/base/units.h"

namespace rallypoint::server {

class TickPlanner {
 public:
  /// The ticks of one wake-up.
  struct Elapsed {
    uint64_t before;  ///< ticks since the start, without and with this wake-up
    uint64_t after;
    Ticks for_core;  ///< those that the core has not been given during a yield

    /// True once in `period` ticks.
    [[nodiscard]] bool every(uint64_t period) const { return before / period != after / period; }
  };

  TickPlanner(Duration tick, Ticks heartbeat_ticks, Instant now)
      : tick_(tick), heartbeat_ticks_(heartbeat_ticks), last_(now), next_(now) {}

  [[nodiscard]] Instant next() const { return next_; }
  [[nodiscard]] Instant next_if_idle() const { return last_ + length_of(idle_ticks()); }
  [[nodiscard]] bool is_idle() const { return idle_; }
  /// True if the loop, which last ran at `active_at`, has missed a whole heartbeat interval.
  [[nodiscard]] bool is_heartbeat_late(Instant now, Instant active_at) const {
    return now - std::max(last_, active_at) > length_of(2 * heartbeat_ticks_);
  }

  /// Sets next(). Called at the end of each turn.
  void plan(bool idle) {
    idle_ = idle;
    if (idle) planned_ = idle_ticks();
    next_ = idle ? next_if_idle() : last_ + tick_;
  }
  /// Makes the next wake-up count as one tick, so that a timeout that starts now is not cut short.
  void discard_idle_ticks() { planned_ = 1; }

  /// Requires next() <= now.
  Elapsed take(Instant now) {
    const Ticks ticks = std::clamp<Ticks>(since_last(now), 1, std::exchange(planned_, 1));
    const Ticks given = std::exchange(given_in_yields_, 0);
    last_ = now;
    total_ += ticks;
    return {total_ - ticks, total_, ticks - std::min(ticks, given)};
  }
  /// Returns the ticks that the core must be given in the middle of a long turn.
  Ticks take_in_yield(Instant now) {
    const Ticks due = since_last(now);
    const Ticks given = std::exchange(given_in_yields_, due);
    return std::min<Ticks>(due - std::min(due, given), kTicksAtOnceMax);
  }

 private:
  static constexpr Ticks kTicksAtOnceMax = 10;

  [[nodiscard]] Ticks idle_ticks() const { return std::clamp<Ticks>(heartbeat_ticks_, 1, kTicksAtOnceMax); }
  [[nodiscard]] Duration length_of(Ticks ticks) const { return Duration::micros(tick_.us * ticks); }
  [[nodiscard]] Ticks since_last(Instant now) const {
    return static_cast<Ticks>(std::max<int64_t>(0, (now - last_).us) / tick_.us);
  }

  const Duration tick_;
  const Ticks heartbeat_ticks_;
  Instant last_;
  Instant next_;
  bool idle_ = false;
  Ticks planned_ = 1;          ///< the next wake-up counts at most this many
  Ticks given_in_yields_ = 0;  ///< since last_
  uint64_t total_ = 0;
};

}  // namespace rallypoint::server
