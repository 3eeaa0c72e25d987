// The profiles of the two long runs. Profile::draw() has that of the mixed seeds.
#include "server/common/config/options.h"
#include "tests/sim/node/profile.h"

namespace rallypoint::node_sim {
namespace {

/// A healthy data center, and clients of the keyspace only.
Profile long_run_profile(Mode mode, Random& random) {
  Profile profile;
  profile.mode = mode;
  profile.hop_min = Duration::micros(50);
  profile.hop_max = Duration::micros(static_cast<int64_t>(random.between(100, 1000)));
  profile.client_hop = Duration::millis(1);
  profile.drift_ppm = 200;
  profile.disk_min = Duration::micros(100);
  profile.disk_max = Duration::micros(static_cast<int64_t>(random.between(200, 4000)));
  profile.turn_max = Duration::micros(100);
  profile.agents = profile.adders = 0;
  profile.watch_clients = profile.lease_clients = 1;
  profile.keys = random.between(2, 8);
  return profile;
}

}  // namespace

Profile Profile::draw_steady(Random& random) {
  Profile profile = long_run_profile(Mode::kSteady, random);
  const server::Options defaults;
  profile.heartbeat_ticks = static_cast<Ticks>(defaults.heartbeat_interval_ms / 10);
  profile.election_ticks = static_cast<Ticks>(defaults.election_timeout_ms / 10);
  profile.leader_silence_ticks = static_cast<Ticks>(defaults.leader_silence_ms / 10);
  profile.trouble = Duration::seconds(3600);
  profile.restart_max = Duration::seconds(5);
  profile.member_changes = true;
  // Together with the calls for leases and watches, these are a little more than 10 calls a second.
  profile.kv_clients = 4;
  profile.think_max = Duration::millis(830);
  return profile;
}

Profile Profile::draw_power_losses(Random& random) {
  Profile profile = long_run_profile(Mode::kPowerLosses, random);
  profile.nodes = random.chance(1, 5) ? 5 : 3;
  profile.heartbeat_ticks = 5;
  profile.election_ticks = 12;
  profile.segment_bytes = 4 << 10;
  profile.compact_entries = random.between(3, 15);
  profile.keep_entries = random.between(1, 5);
  profile.snapshot_chunk_bytes = random.between(1000, 10'000);
  profile.digest_period = profile.progress_every = Duration::seconds(2);
  profile.restart_max = Duration::millis(100);
  profile.kv_clients = 3;
  profile.think_max = Duration::millis(250);
  profile.draw_disks(random);
  return profile;
}

}  // namespace rallypoint::node_sim
