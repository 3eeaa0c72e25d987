// ClusterClock: the time that drives every deadline in the state, in microseconds. The leader counts on its
// monotonic clock and stamps each entry, once a second at least while something can run out. Whoever leads
// next goes on from the newest stamp that it has: its own monotonic clock tells how long ago that was, over a
// restart of the process too. So the time goes on over any sequence of leaders and restarts, and never faster
// than real time. Wall clocks have no part in it.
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

  /// At its start a member has entries up to `newest.time`, and knows since when one of them was there.
  ClusterClock(Duration election_timeout, Stamp known, Stamp newest)
      : outage_max_{kStampEvery.us + 2 * election_timeout.us}, stamp_(known), newest_(newest.time) {
    if (after(stamp_, newest.monotonic) < newest.time) stamp_ = newest;
  }

  /// The state has that time now. `is_all`: no entry is left that could say more.
  void stamped(Stamp stamp, bool is_all) {
    if (office_ && after(*office_, stamp.monotonic) < stamp.time) office_ = stamp;
    if (newest_ < stamp.time || (is_all && stamp.time < newest_)) stamp_ = stamp, newest_ = stamp.time;
  }
  /// This member leads from now on. `newest`: the newest stamp in its log. What it counted in an earlier
  /// office, and stamps that others have cut from its log, were never the cluster's time.
  void take_office(Instant monotonic, Instant newest) {
    if (newest < newest_) stamp_ = {newest, monotonic}, newest_ = newest;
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
  Instant newest_;               ///< entries up to that time say nothing new
  std::optional<Stamp> office_;  ///< a leader counts by itself
  Instant waits_until_;          ///< monotonic
  Duration wait_;
};

}  // namespace rallypoint::server
