// What the node loop does with the output of the Raft core.
#include <algorithm>
#include <functional>
#include <iterator>

#include "server/common/obs/logging.h"
#include "server/node/node_loop.h"

namespace rallypoint::server {

/// Entries are applied only when nothing is left to write or send, so that disks and peers need not wait.
void NodeLoop::process_output() {
  for (;;) {
    raft::Output output =
        deferred_output_.empty() ? replica_.core.take_output() : std::exchange(deferred_output_, {});
    if (!output.empty()) {
      dispatch(output);
      continue;
    }
    if (!applier_.can_apply()) return;
    replica_.callbacks.flush();
    applier_.apply();
  }
}

void NodeLoop::dispatch(raft::Output& output) {
  if (!output.writes.empty()) write_log(output);
  if (!output.messages.empty()) send_messages(output);
  if (output.soft_state) on_soft_state(*output.soft_state);
  for (const raft::MembershipResult& result : output.membership_results) membership_.decided(result);
  applier_.enqueue(std::move(output.committed));
  for (const raft::ReadResult& read : output.reads) {
    if (read.status.is_ok())
      requests_.confirm_read_batch(read.id, read.index, active_at_);
    else
      requests_.retry_read_batch(read.id);
  }
  for (const raft::TransferResult& result : output.transfer_results)
    maintenance_.on_transfer_result(result.status);
  if (output.is_older_copy) replica_.callbacks.rolled_back();
  if (output.is_contradicted) replica_.callbacks.contradicted();
  if (output.snapshot_wanted) make_snapshot(output.snapshot_format);
  for (const raft::SnapshotRead& read : output.snapshot_reads) replica_.callbacks.read_snapshot(read);
  for (const raft::LogRead& read : output.log_reads) replica_.callbacks.read_log(read);
}

void NodeLoop::write_log(raft::Output& output) {
  for (const raft::Write& write : output.writes) applier_.look_ahead(write.entries);
  const auto changes_members = [](const raft::Write& write) {
    return std::ranges::contains(write.entries, raft::EntryKind::kMembership, &raft::Entry::kind);
  };
  if (std::ranges::any_of(output.writes, changes_members)) replica_.callbacks.members_changed(machine());
  // If the disk stalls, the loop must go on sending clients to the other members.
  const bool may_wait = output.messages.empty() && replica_.is_leader() && replica_.has_single_voter();
  const raft::WriteNumber last = output.writes.back().number;
  const bool is_durable = replica_.callbacks.write(std::move(output.writes), may_wait);
  if (is_durable) replica_.core.step(raft::Persisted{last});
}

/// Commit notices are kept back for send_replies().
void NodeLoop::send_messages(raft::Output& output) {
  std::vector<raft::Message>& messages = output.messages;
  for (const raft::Message& message : messages) view_.count_sent(message);
  const auto is_commit_notice = [&](const raft::Message& message) {
    const auto* heartbeat = std::get_if<raft::Heartbeat>(&message.body);
    return heartbeat != nullptr && heartbeat->round == 0 && !output.committed.empty();
  };
  const auto notices = std::stable_partition(messages.begin(), messages.end(), std::not_fn(is_commit_notice));
  std::move(notices, messages.end(), std::back_inserter(commit_notices_));
  messages.erase(notices, messages.end());
  if (!messages.empty()) replica_.callbacks.send(std::move(messages));
}

void NodeLoop::on_soft_state(const raft::SoftState& state) {
  const bool leader_changed = state.leader != replica_.soft.leader || state.term != replica_.soft.term;
  replica_.soft = state;
  if (!replica_.is_leader()) time_keeper_.stop_leading();
  set_log_term(state.term.value());
  applier_.update_leader_timers();
  if (replica_.is_leader() || leader_changed)
    log_info(replica_.is_leader()    ? "this member is the leader"
             : replica_.has_leader() ? "this member follows the leader"
                                     : "this member waits for the election of a leader",
             {{"role", raft::role_name(state.role)}, {"leader", id_text(state.leader)}});
  if (leader_changed && replica_.has_leader()) {
    const NodeId former_leader = std::exchange(last_leader_, state.leader);
    if (replica_.is_leader()) membership_.size_keeper().on_elected(former_leader, replica_.now);
    view_.count_new_leader();
    time_keeper_.on_new_leader(replica_);
    digests_.leader_changed();
    conditions_.send_again();
    proposer_.on_new_leader();
    membership_.requests().send_again();
    proposer_.propose();
  }
  view_.publish();
}

void NodeLoop::make_snapshot(uint32_t format) {
  if (applier_.can_apply()) applier_.apply();
  if (replica_.is_loading()) return snapshot_retry_.postponed(replica_.now);
  applier_.write_changes();
  snapshot_retry_.began(replica_.now);
  // Below version 6 the follower may restart with an older release before it has installed the snapshot.
  if (replica_.machine->cluster_version() < since::kSnapshotFormats) format = 0;
  if (machine().files_to_decompress()) format = 0;  // The follower may run 0.4.0 without LZ4.
  const bool is_stalled = time_keeper_.stall(replica_.now) >= replica_.settings.election_timeout();
  const SnapshotOrder order{format, machine().cluster_version() >= since::kVerifiedSnapshots,
                            dump_bytes_min(),
                            is_stalled ? storage::DiskUse::kEssential : storage::DiskUse::kDeferrable};
  replica_.callbacks.make_snapshot(machine().engine(), machine().applied(), order);
}

}  // namespace rallypoint::server
