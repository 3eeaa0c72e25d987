// FreshnessTracker decides whether this member is current, and whether it sends its clients away.
//
// The member asks for a read index every kProbeInterval. Its lag is the age of the oldest such probe whose
// index it has not applied. So one measure covers a lost leader, a cut or slow link and a stalled disk.
// Progress proves nothing: a follower behind a slow link applies entries all the time, and heartbeats do not
// tell it how far the commit index is ahead.
//
//   current --- the lag reaches the limit ---> kNoContact, kStalled or kBehind
//      ^                                             |
//      +------------- the lag is short again --------+
//
// The limit outlasts an election, so requests wait through one. A member that only lacked a leader is current
// as soon as its lag is short. Any other waits for kRecoveryTime, so that its clients do not move back and
// forth. No probe is faster than the round trip of its read index, so a short lag is that plus kShortLag.
// A member without data or without room is not current whatever its lag is.
//
// Owned by Requests, single-threaded; pure.
#pragma once

#include <deque>
#include <optional>

#include "raft/base/units.h"
#include "server/common/protocol/freshness.h"

namespace rallypoint::server {

class FreshnessTracker {
 public:
  /// A probe costs about six small messages and no disk write, and shares the read index of other reads.
  static constexpr Duration kProbeInterval = Duration::millis(500);
  static constexpr Duration kLagLimitMin = Duration::seconds(2);
  static constexpr Duration kShortLag = Duration::millis(500);
  static constexpr Duration kRecoveryTime = Duration::seconds(2);

  struct Facts {
    Index applied;
    bool has_leader = true;
    bool has_data = true;
    bool is_registered = true;  ///< This process has applied its own registration.
    bool waits_for_room = false;
    /// It refuses the leader's data from the start of this time, and so before waits_for_room is set.
    Duration time_without_room;
    /// False for the only voter, and for founders before their first election.
    bool may_others_serve = true;
    /// True if most voters lag when this member does. Then the leader alone could not take all clients.
    bool do_most_lag = false;
  };

  explicit FreshnessTracker(Duration election_timeout);

  /// Returns true if the caller must start a probe, and call on_probe_applied(now) at its read index.
  bool take_probe_due(Instant now);
  /// A leader has confirmed a read index, of a probe or of any other read. It `took` so long, if that is
  /// known.
  void on_read_index(Instant now, std::optional<Duration> took);
  void on_probe_applied(Instant asked);
  /// Decides state() and lag(). Call it after the ready probes were applied.
  void update(const Facts& facts, Instant now);

  [[nodiscard]] ServiceState state() const { return state_; }
  [[nodiscard]] Duration lag() const { return lag_; }
  /// A member with this lag is not current.
  [[nodiscard]] Duration lag_limit() const { return lag_limit_; }
  /// True if the member hears its leader, but does not apply the log in time.
  [[nodiscard]] bool is_lagging() const;

 private:
  /// Further probes replace the second oldest, which can only make the lag seem shorter for a moment.
  static constexpr size_t kProbesMax = 64;
  /// The shortest round trip counts for so long. The longer ones include the time in queues.
  static constexpr Duration kRoundTripMemory = Duration::seconds(5);

  [[nodiscard]] Freshness judge(const Facts& facts, Instant now) const;
  [[nodiscard]] bool is_lag_short() const { return lag_.us < round_trip_.us + kShortLag.us; }
  [[nodiscard]] bool has_contact(Instant now) const;

  Duration lag_limit_;
  ServiceState state_;
  Duration lag_;
  std::deque<Instant> probes_;  ///< When each probe was asked that is not applied yet, the oldest first.
  Instant next_probe_at_;
  std::optional<Instant> answered_at_;  ///< The time of the newest read index.
  Instant contact_since_;               ///< The time of the first read index after a loss of contact.
  Duration round_trip_;                 ///< The shortest recent time to get a read index.
  Instant round_trip_expires_at_;
  Index applied_;
  Instant progress_at_;  ///< When applied_ last grew.
  Instant long_lag_at_;  ///< When the lag was last not short.
};

}  // namespace rallypoint::server
