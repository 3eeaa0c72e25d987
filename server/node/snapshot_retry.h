// SnapshotRetry: when a leader tries again to make a snapshot that a follower needs. No write commits
// while a majority of the members waits for it.
//
// The caller passes the monotonic time.
#pragma once

#include <optional>

#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::server {

class SnapshotRetry {
 public:
  void began(Instant now) { began_ = now; }
  /// Waits for `pause`. An attempt that has slowly filled the disk is followed by a pause of its own length,
  /// because the log needs that space too.
  void failed(const Status& why, Instant now, Duration pause);
  /// No attempt was made, so the next one needs no pause.
  void postponed(Instant now);
  /// Returns true once when the wait is over.
  [[nodiscard]] bool take_due(Instant now);

 private:
  std::optional<Instant> due_;
  Instant began_;
};

}  // namespace rallypoint::server
