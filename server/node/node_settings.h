// NodeSettings: the parameters of a node loop. Node derives them from the options, and tests set them
// directly. They never change while the loop runs.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "raft/base/cluster_id.h"
#include "raft/base/option_defaults.h"
#include "raft/core.h"
#include "server/coordination/auto_compactor.h"
#include "server/coordination/digest_checker.h"
#include "server/node/requests/requests.h"
#include "server/state/state_machine.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {

class WorkTimer;

struct NodeSettings {
  raft::Config raft;
  uint64_t seed = 0;           ///< seeds the election jitter
  ClusterId cluster_id = {};   ///< 0 while the process has no identity
  unsigned wanted_size = 0;    ///< until a WantedSize event; 0 = none
  bool has_size_file = false;  ///< It matters only without a size: then the file is damaged.
  Duration tick = Duration::millis(10);

  /// The log is compacted after this many entries (--snapshot-count).
  uint64_t compact_entries = option_defaults::kSnapshotCount;
  /// A compaction keeps this many entries for followers that lag a little.
  uint64_t keep_entries = option_defaults::kSnapshotCount / 2;
  /// The log is also compacted when it takes this much memory. At most half of that is kept.
  uint64_t compact_bytes = 64 << 20;
  /// So much of the log is kept on the disk for a follower that does not answer (--catch-up-log-bytes).
  /// Without it, LogCompactor chooses by the size of the state.
  std::optional<uint64_t> catch_up_log_bytes;
  AutoCompaction auto_compaction;
  Duration digest_period = DigestChecker::kPeriod;

  /// During long work on the state, the loop answers the other members and serializable ranges at this
  /// interval.
  Duration yield_interval = Duration::millis(10);
  /// It reads the clock once in this many calls of yield_point().
  uint32_t yield_steps = 256;
  /// Bounds a turn under a simulated clock. With a real clock, SlicePacer ends the slices sooner.
  uint32_t slices_per_turn_max = 256;

  uint64_t nonce = 0;  ///< random per process; identifies its registration
  std::string data_dir;
  storage::DiskBudget disk;  ///< until a DiskMeasured event
  std::string name;
  std::vector<std::string> client_urls;
  StateSettings state;
  Requests::Limits requests;
  ApplyGuard* guard = nullptr;  ///< skips commands that crashed an earlier process; may be null
  WorkTimer* timer = nullptr;   ///< If it is set, it is also the guard.
  Duration slow_apply = option_defaults::kWarningApplyDuration;
  bool requires_authentication = false;  ///< no client is served while it is off
  bool adds_learners = true;
  ClusterVersion version_for_writes = ClusterVersion::k1;  ///< below it, the writes of clients wait

  [[nodiscard]] Duration election_timeout() const { return Duration::micros(tick.us * raft.election_ticks); }
};

}  // namespace rallypoint::server
