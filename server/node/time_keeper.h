// TimeKeeper: connects the cluster clock (server/coordination/cluster_clock.h) with the log.
//
// The state knows the time only from the stamps of entries. So a leader proposes an empty entry when a
// deadline has passed or the cluster version must change. While deadlines are pending it also proposes time
// marks, from which the next leader continues to count.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "server/coordination/cluster_clock.h"
#include "server/node/replica.h"
#include "server/node/write_admission.h"
#include "server/state/entry.h"

namespace rallypoint::server {

class TimeKeeper {
 public:
  /// The time of a restart counts if the last leader in `log` wrote a time mark on this machine, and the
  /// machine has not rebooted since.
  TimeKeeper(const NodeSettings& settings, const std::vector<raft::Entry>& log, Instant state_time,
             const Clock& time);

  [[nodiscard]] Instant cluster_time(Instant monotonic) const { return clock_.now(monotonic); }
  /// The time for an entry that is proposed in this turn.
  [[nodiscard]] EntryTime stamp(const Replica& replica) const {
    return {clock_.now(replica.now), replica.time.wall_unix_ns()};
  }

  void begin_turn(const Replica& replica);
  /// Notes when the last stamp has entered the log. A late call loses time, but nothing ends early.
  void observe_log(const Replica& replica);
  /// For how long this leader has had entries and applied none. It confirms no lease renewal meanwhile.
  [[nodiscard]] Duration stall(Instant now) const { return now - progress_at_; }
  /// Returns the time of the stall since the last call. The first `ordinary` of a stall does not count.
  Duration take_stall(Instant now, Duration ordinary) {
    return now - std::max(progress_at_ + ordinary, std::exchange(stall_taken_at_, now));
  }
  /// Entries or a snapshot were applied at the monotonic time `at`.
  void on_applied(const Replica& replica, Instant at);
  void on_new_leader(const Replica& replica);
  void stop_leading() { clock_.leave_office(); }
  /// Proposes an empty entry or a time mark if one is due. At most one of each is in flight.
  void propose_if_due(Replica& replica, WriteAdmission& admission);

 private:
  void propose_mark_if_due(Replica& replica, Instant deadline);

  ClusterClock clock_;
  raft::EntryId log_end_;       ///< as observe_log() saw it
  raft::EntryId last_stamped_;  ///< its last command entry; without one, its first index
  Index last_empty_entry_;
  Index last_mark_entry_;
  Index last_applied_;
  Instant progress_at_;
  Instant stall_taken_at_;
  std::optional<Instant> last_mark_;  ///< in cluster time
};

}  // namespace rallypoint::server
