// Profile: how bad one run is: sizes, probabilities, time-outs. Drawn from the seed, so that runs differ in kind and
// not only in luck.
#pragma once

#include <cstdint>

#include "raft/base/random.h"
#include "raft/base/units.h"
#include "raft/config.h"

namespace rallypoint::node_sim {

enum class Mode : uint8_t {
  kMixed,        ///< about 20 s with small limits, all clients and overlapping faults
  kSteady,       ///< an hour with the product's settings, 10 calls a second and a fault a minute
  kPowerLosses,  ///< Profile::kOutages power outages under writes
  kOperators,    ///< whole processes, and an operator who makes mistakes (operators/run.h)
  kSmallDisks,   ///< disks that fill up, and damaged snapshots (small_disks.h)
};

enum class DiskScenario : uint8_t { kFullDisks, kFollowerWithoutRoom, kFlippedBit, kSickFollower };
/// What followers get. Below cluster version 6 it is always a dump.
enum class SnapshotKind : uint8_t { kFiles, kDump, kDumpOfOlderRelease };

struct Profile {
  static constexpr int kOutages = 100;

  Mode mode = Mode::kMixed;
  size_t nodes = 3;
  size_t spares = 0;               ///< so many of the nodes are no founders
  Duration trouble;                ///< so long the nemesis works; then everything heals
  // network
  Duration hop_min, hop_max;       ///< of a message between members
  Duration client_hop;             ///< at most, between a client and its member
  uint64_t break_in_100k = 0;      ///< a message finds its connection broken: all under way on it is lost
  // nodes
  int64_t drift_ppm = 0;           ///< clocks run faster or slower by up to so much
  Duration disk_min, disk_max;     ///< one write and sync
  Duration turn_max;               ///< a loop is woken so late
  Ticks heartbeat_ticks = 2, election_ticks = 20;
  Ticks leader_silence_ticks = 0;  ///< 0 = election_ticks
  uint64_t compact_entries = 100, keep_entries = 20;
  uint64_t segment_bytes = 16 << 10;
  uint64_t disk_bytes = uint64_t{1} << 40;
  Duration measure_period = Duration::seconds(2);  ///< of the free space
  SnapshotKind snapshot_kind = SnapshotKind::kFiles;
  size_t snapshot_chunk_bytes = 4096;
  size_t uncommitted_bytes_max = 64 << 20;  ///< a leader refuses commands beyond it, and they come again a second later
  Duration digest_period;
  size_t watch_fragment_bytes = 1024;
  Duration progress_every;
  size_t answers_max = 100'000;    ///< that are kept for idempotent writes; few only where sessions are kept from the start
  Instant upgraded_at;             ///< members that start before it are of release 0.1.0, as far as the cluster version goes
  // nemesis
  Duration pause_min, pause_max;   ///< between two of its deeds
  bool crashes = true, freezes = true, cuts = true, transfers = true, wipe = false;
  bool disk_errors = false, outages = false, wall_jumps = false, member_changes = false;
  Duration restart_max = Duration::millis(500);  ///< after a member has stopped by itself
  bool only_leaders = false;       ///< every 0.5 to 2 s another one, and no other trouble
  bool lagging_leaders = false;    ///< Leaders change more often than with only_leaders, and the next one was away just before.
  bool old_leases = false;         ///< many leases by the rules of cluster version 1, and members that restart at once
  DiskScenario disk_scenario = DiskScenario::kFullDisks;  ///< of Mode::kSmallDisks
  // clients
  size_t kv_clients = 4, watch_clients = 4, lease_clients = 2, agents = 4, adders = 1;
  size_t keys = 5;
  bool authentication = false;
  Duration think_max;
  bool transactions = false, v2 = false, stores = false, jobs = false, runs = false, snapshots = false, alarms = false;  ///< clients/workload.h
  int64_t quota_bytes = 0;         ///< and a client that fills it; 0 = the product's quota
  bool deferred_answers = false;   ///< the answer of a write that visits a few keys counts as large
  bool long_ttls = false;
  bool strict_run = false;         ///< the agents' run has a spare, a small restart budget and cool-downs
  uint64_t vanish_in_100 = 0;      ///< a client goes away in the middle of a call

  void draw_disks(Random& random);
  void draw_workloads(Random& random);
  [[nodiscard]] bool is_newest_version() const { return upgraded_at.us == 0; }
  [[nodiscard]] int64_t lease_ttl_max_s() const { return long_ttls ? 40 : 6; }

  static Profile draw(Random& random);
  static Profile draw_steady(Random& random);
  static Profile draw_power_losses(Random& random);
  static Profile draw_small_disks(Random& random);
};

}  // namespace rallypoint::node_sim
