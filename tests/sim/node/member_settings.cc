#include "tests/sim/node/member_settings.h"

namespace rallypoint::node_sim {

storage::WalOptions log_settings(const Profile& profile) {
  storage::WalOptions options;
  options.segment_bytes = options.hasty_segment_bytes = profile.segment_bytes;
  options.prepare_step_bytes = profile.segment_bytes / 4;
  return options;
}

server::StateSettings state_settings(const Profile& profile) {
  server::StateSettings settings;
  settings.cluster_id = kClusterId;
  settings.v3.answers.answers_max = profile.answers_max;
  settings.v3.answers.first_sent_margin = Duration::seconds(10);  // no call waits for longer
  if (profile.mode != Mode::kSteady)
    settings.v3.keyspace.cache_bytes_max = 1 << 10;  // so that reads need workers
  if (profile.deferred_answers) settings.v3.keyspace.answer_keys_max = 2;
  return settings;
}

server::NodeSettings loop_settings(const World& world) {
  const Profile& profile = world.profile;
  server::NodeSettings settings;
  settings.state = state_settings(profile);
  if (world.now() < profile.upgraded_at) settings.state.newest = ClusterVersion::k1;
  settings.seed = world.random.next();
  settings.nonce = settings.requests.session = world.random.next() | 1;
  // DiskBudget has the same share, but a minimum that is too large for simulated disks.
  settings.compact_bytes = std::min(settings.compact_bytes, profile.disk_bytes / 16);
  settings.raft.heartbeat_ticks = profile.heartbeat_ticks;
  settings.raft.election_ticks = profile.election_ticks;
  settings.raft.leader_silence_ticks = profile.leader_silence_ticks;
  settings.raft.disk_stall_ticks = 3 * profile.election_ticks;
  if (profile.mode == Mode::kSteady) return settings;

  // Small limits let a short run reach the code for large data.
  settings.raft.snapshot_chunk_bytes = profile.snapshot_chunk_bytes;
  // This follows from another draw, so that a seed keeps its other settings.
  settings.catch_up_log_bytes = profile.keep_entries % 3 == 0 ? 50'000 : 0;
  settings.raft.uncommitted_bytes_max = profile.uncommitted_bytes_max;
  settings.yield_interval = {};  // each row read or deleted is long work
  settings.yield_steps = 1;
  settings.slices_per_turn_max = 1;  // so that writes come between slices
  settings.requests.v3.reads.at_once_keys_max = 2;
  if (profile.quota_bytes != 0) settings.requests.v3.quota_bytes = profile.quota_bytes;
  settings.compact_entries = profile.compact_entries;
  settings.keep_entries = profile.keep_entries;
  settings.digest_period = profile.digest_period;
  settings.requests.v3.watch.fragment_bytes = profile.watch_fragment_bytes;
  settings.requests.v3.watch.progress_every = profile.progress_every;
  settings.requests.v3.watch.catch_up_bytes = profile.watch_fragment_bytes * 2;
  return settings;
}

}  // namespace rallypoint::node_sim
