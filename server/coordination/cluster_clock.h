// ClusterClock: the time that drives every deadline in the state, in microseconds. The leader counts on its
// monotonic clock and stamps each entry, once a second at least while something can run out. Whoever leads
// next goes on from the last stamp in its log: its own monotonic clock tells how long it has had that entry.
// So the time goes on over any sequence of leaders, and never faster than real time. Wall clocks have no part
// in it.
//
// An earlier stamp is no safe start. Each leader may lose some time, and a successor that made up for the
// loss would end early what was renewed in between.
//
// Of the time without a stamp, two elections' at most count: in a longer outage nobody could renew anything.
// After an outage nothing runs out for a while, so that clients who could not renew have their turn first.
//
// Pure: the owner hands the monotonic clock in.
#pragma once

#include <algorithm>
#include <optional>

#include "raft/base/server_bug.h"
#include "raft/base/units.h"

namespace rallypoint::server {

class ClusterClock {
 public:
  /// A leader stamps an entry so often, if there is none anyway.
  static constexpr Duration kStampEvery = Duration::seconds(1);
  struct Stamp {
    Instant time;
    Instant monotonic;  ///< when this member had it, or when it was made, if that was on this machine
  };

  ClusterClock(Duration election_timeout, Stamp last)
      : outage_max_{kStampEvery.us + 2 * election_timeout.us}, stamp_(last) {}

  /// The log has a new last stamp.
  void logged(Stamp last) { stamp_ = last; }
  /// The state has that time. It is ahead of this clock after a snapshot, for example.
  void reached(Stamp state) {
    if (office_ && after(*office_, state.monotonic) < state.time) office_ = state;
    if (after(stamp_, state.monotonic) < state.time) stamp_ = state;
  }
  /// This member leads from now on. `newest`: the highest stamp in its log. What it counted in an earlier
  /// office without stamping it was never the cluster's time.
  void take_office(Instant monotonic, Instant newest) {
    office_ = stamp_;
    go_on(monotonic, std::max(newest, stamp_.time));
  }
  /// This member leads; called at least every kPause while nothing holds it up.
  void lead(Instant monotonic) { go_on(monotonic, office_->time); }
  void leave_office() { office_.reset(); }
  [[nodiscard]] bool leads() const { return office_.has_value(); }
  [[nodiscard]] Instant now(Instant monotonic) const { return after(office_ ? *office_ : stamp_, monotonic); }
  /// False for half as long as an outage was.
  [[nodiscard]] bool may_end_leases(Instant monotonic) const { return waits_until_ <= monotonic; }

 private:
  static constexpr Duration kPause = Duration::millis(200);
  /// `known`: the time that this member or its log had before.
  void go_on(Instant monotonic, Instant known) {
    if (RALLY_SERVER_BUG(kLeadersLoseTime))
      office_->monotonic = office_->monotonic + Duration::micros((monotonic - office_->monotonic).us / 2);
    office_ = {std::max(after(*office_, monotonic), known), monotonic};
    const Duration outage = office_->time - known;
    if (outage <= kPause) {
      if (waits_until_ + kPause <= monotonic) wait_ = {};  // Leases have had time to end.
      return;
    }
    // Whoever is held up all the time must not wait all the time.
    if (monotonic < waits_until_ + Duration::micros(3 * wait_.us)) return;
    wait_ = Duration::micros(outage.us / 2);
    waits_until_ = monotonic + wait_;
  }
  [[nodiscard]] Instant after(const Stamp& stamp, Instant monotonic) const {
    return stamp.time + std::clamp(monotonic - stamp.monotonic, Duration(), outage_max_);
  }

  Duration outage_max_;
  Stamp stamp_;                  ///< what this member knows as any other does
  std::optional<Stamp> office_;  ///< a leader counts by itself
  Instant waits_until_;          ///< monotonic
  Duration wait_;
};

}  // namespace rallypoint::server
