#include "tests/sim/node/profile.h"

namespace rallypoint::node_sim {
namespace {

void draw_faults(Profile& profile, Random& random) {
  profile.segment_bytes = random.chance(1, 2) ? 4 << 10 : 16 << 10;
  if (random.chance(1, 2)) profile.leader_silence_ticks = profile.election_ticks * 6 / 10;
  profile.disk_errors = random.chance(1, 2);
  profile.outages = random.chance(1, 4);
  profile.wall_jumps = random.chance(1, 2);
  // A cluster that has shrunk to two members cannot survive a wiped disk.
  profile.member_changes = !profile.wipe && random.chance(1, 3);
  if (profile.member_changes) profile.spares = random.below(3);
}

}  // namespace

Profile Profile::draw(Random& random) {
  Profile p;
  const auto millis = [&](uint64_t low, uint64_t high) { return Duration::millis(static_cast<int64_t>(random.between(low, high))); };
  p.nodes = random.chance(1, 5) ? 5 : 3;
  p.trouble = millis(8'000, 25'000);
  p.hop_min = Duration::micros(50);
  p.hop_max = random.chance(1, 3) ? millis(5, 40) : Duration::micros(static_cast<int64_t>(random.between(100, 3000)));
  p.client_hop = millis(1, 10);
  p.break_in_100k = random.chance(1, 2) ? random.between(1, 300) : 0;
  p.drift_ppm = random.chance(1, 2) ? static_cast<int64_t>(random.between(0, 20'000)) : 0;
  p.disk_min = Duration::micros(100);
  p.disk_max = random.chance(1, 3) ? millis(2, 60) : Duration::micros(static_cast<int64_t>(random.between(200, 2000)));
  p.turn_max = random.chance(1, 4) ? millis(1, 8) : Duration::micros(100);
  p.heartbeat_ticks = static_cast<Ticks>(random.between(2, 5));
  p.election_ticks = static_cast<Ticks>(random.between(15, 40));
  p.compact_entries = random.between(10, 300);
  p.keep_entries = random.between(2, 60);
  p.snapshot_chunk_bytes = random.between(500, 20'000);
  if (random.chance(1, 4)) p.uncommitted_bytes_max = random.between(100, 3000);
  p.digest_period = millis(500, 3000);
  p.watch_fragment_bytes = random.between(100, 4000);
  p.progress_every = millis(300, 5000);
  p.pause_min = millis(20, 300);
  p.pause_max = Duration::micros(p.pause_min.us + millis(100, 2500).us);
  p.crashes = random.chance(4, 5);
  p.freezes = random.chance(2, 3);
  p.cuts = random.chance(2, 3);
  p.transfers = random.chance(2, 3);
  p.wipe = random.chance(1, 4);
  draw_faults(p, random);
  p.kv_clients = random.between(2, 6);
  p.watch_clients = random.between(2, 5);
  p.lease_clients = random.between(1, 3);
  p.agents = random.between(2, 5);
  p.adders = random.between(1, 2);
  p.keys = random.between(1, 8);
  p.think_max = millis(1, 150);
  if (random.chance(1, 3)) p.upgraded_at = {random.chance(1, 2) ? INT64_MAX : p.trouble.us / 2};
  if (random.chance(1, 8)) {
    p.only_leaders = true;
    p.pause_min = Duration::millis(500);
    p.pause_max = Duration::millis(2000);
    p.lagging_leaders = random.chance(1, 2);
    if (p.lagging_leaders) {
      p.pause_min = Duration::millis(200);
      p.pause_max = Duration::millis(1000);
      p.election_ticks = 40;
      p.compact_entries = 10;
      p.keep_entries = 2;
    }
  } else if (random.chance(1, 8)) {
    p.old_leases = true;
    p.upgraded_at = {INT64_MAX};
    p.trouble = millis(20'000, 35'000);
    p.lease_clients = random.between(20, 40);
    p.election_ticks = 40;
    p.leader_silence_ticks = 0;
    p.pause_min = Duration::millis(2000);
    p.pause_max = Duration::millis(6000);
  }
  if (p.upgraded_at.us == 0) p.answers_max = random.between(1, random.chance(1, 2) ? 8 : 100);
  p.authentication = p.upgraded_at.us == 0 && random.chance(1, 2);
  if (!p.old_leases) p.draw_workloads(random);
  p.draw_disks(random);
  return p;
}

void Profile::draw_disks(Random& random) {
  if (random.chance(1, 3)) snapshot_kind = random.chance(1, 2) ? SnapshotKind::kDump : SnapshotKind::kDumpOfOlderRelease;
  if (!random.chance(1, 4)) return;
  // The clients do not fill such a disk, but the members estimate the cost of each write.
  disk_bytes = 64 << 20;
  measure_period = Duration::millis(100);
}

/// A seed has two further workloads on average. Each replaces another client, so that the seed takes no longer.
void Profile::draw_workloads(Random& random) {
  const auto one_in = [&](uint64_t seeds) {
    if (!random.chance(1, seeds)) return false;
    if (kv_clients > 1) --kv_clients;
    return true;
  };
  transactions = one_in(4);
  v2 = one_in(4);
  stores = one_in(3);
  jobs = one_in(4);
  runs = is_newest_version() && one_in(3);
  snapshots = one_in(6);
  alarms = one_in(8);
  if (one_in(8)) quota_bytes = 16 << 10;
  if (stores) adders = 0;
  if (runs || (stores && jobs)) agents = 0;
  deferred_answers = random.chance(1, 2);
  long_ttls = random.chance(1, 10);
  strict_run = random.chance(1, 3);
  if (random.chance(1, 2)) vanish_in_100 = random.between(1, stores ? 30 : 10);
  // A held call that has missed its answer is noticed only if its member lives to the end.
  if (stores && vanish_in_100 == 0 && cuts) crashes = disk_errors = outages = false;
}

}  // namespace rallypoint::node_sim
