// JobLog: writes the events of jobs into the member's log, so that one log tells what happened to the cluster
// and to its jobs. Every member logs the events that it applies while it serves clients. So a restart does
// not log old events again.
//
// Owned by RallyRequests, single-threaded.
#pragma once

#include <cstdint>

#include "raft/base/units.h"
#include "rendezvous/job/job.h"

namespace rallypoint::server {

class JobLog {
 public:
  /// Further events of the same second are only counted, so that they do not displace other lines.
  static constexpr uint32_t kLinesPerSecondMax = 100;

  /// Logs the events that were added since the last call. `now` is on the monotonic clock.
  void write(const rendezvous::RecentJobEvents& recent, Instant now);
  /// Passes over them.
  void skip(const rendezvous::RecentJobEvents& recent) { seen_ = recent.count; }

 private:
  uint64_t seen_ = 0;
  uint64_t omitted_ = 0;  ///< since the last line that said so
  Instant second_ends_;
  uint32_t lines_ = 0;  ///< in this second
};

}  // namespace rallypoint::server
