#include "raft/snapshotting.h"

#include <algorithm>

#include "raft/following.h"
#include "raft/replication.h"

namespace rallypoint::raft::snapshotting {
namespace {

EntryId id_of(const SnapshotMeta& meta) {
  return {meta.term, meta.index};
}

void want_snapshot(CoreState& state, const Progress& follower) {
  state.snapshots.ready.reset();
  if (state.snapshots.wanted) return;
  state.snapshots.wanted = true;
  state.snapshots.wanted_at = state.applied;
  state.output.snapshot_wanted = true;
  // The new snapshot replaces the one that others are getting, so it must suit them too.
  state.output.snapshot_format = follower.snapshot_format;
  for (const Progress& other : state.leading->followers)
    if (other.mode == Progress::Mode::kSnapshot) state.output.snapshot_format = std::min(state.output.snapshot_format, other.snapshot_format);
  state.trace(trace::SnapshotWanted{follower.id, state.log.first_index()});
}

/// What `follower` will need next of the log begins behind this.
Index needs_after(const CoreState& state, const Progress& follower) {
  if (follower.transfer.has_value()) return follower.transfer->meta.index;
  return follower.mode == Progress::Mode::kSnapshot ? state.snapshots.wanted_at : std::max(follower.match, follower.keep_after);
}

/// Asks for the next piece if it may be sent.
void read_piece(CoreState& state, Progress& follower) {
  SnapshotTransfer& transfer = *follower.transfer;
  const size_t piece_bytes = state.config.snapshot_chunk_bytes;
  const bool has_room = transfer.next == transfer.offset || transfer.next - transfer.offset + piece_bytes <= transfer.window * piece_bytes;
  if (transfer.reading || transfer.sent_last || !has_room) return;
  transfer.reading = transfer.next;
  state.output.snapshot_reads.push_back({follower.id, transfer.meta.index, transfer.next, piece_bytes});
}

/// What was sent beyond the follower's offset counts as lost.
void go_back(SnapshotTransfer& transfer) {
  transfer.next = transfer.offset;
  transfer.sent_last = false;
  transfer.window = 1;
}

void end_transfer(CoreState& state, Progress& follower, bool installed) {
  if (!follower.transfer.has_value()) return;
  state.trace(trace::SnapshotSendEnded{follower.id, id_of(follower.transfer->meta), installed});
  follower.transfer.reset();
}

void drop_incoming(CoreState& state) {
  SnapshotState& snapshots = state.snapshots;
  if (snapshots.incoming.has_value() && state.config.checks_snapshots) snapshots.chunks.emplace_back().then = SnapshotChunk::Then::kDiscard;
  snapshots.incoming.reset();
}

/// False if another term has begun, or if the log has got all that the snapshot covers.
bool is_incoming_needed(const CoreState& state) {
  const SnapshotState::Incoming& incoming = *state.snapshots.incoming;
  return incoming.term == state.term && state.log.commit() < incoming.id.index && !state.log.matches(incoming.id);
}

}  // namespace

void serve(CoreState& state, Progress& follower) {
  const auto& ready = state.snapshots.ready;
  if (!ready.has_value() || ready->meta.index < state.kept.base().index || follower.snapshot_format < ready->format)
    return want_snapshot(state, follower);
  follower.transfer = SnapshotTransfer{ready->meta, ready->size, ready->format};
  state.trace(trace::SnapshotSendStarted{follower.id, id_of(ready->meta)});
  read_piece(state, follower);
}

void on_ready(CoreState& state, SnapshotReady event) {
  SnapshotState& snapshots = state.snapshots;
  snapshots.wanted = false;
  SnapshotMeta& meta = event.meta;
  const bool known = meta.index <= state.log.commit() && state.term_at(meta.index) == meta.term;
  if (known) {
    meta.membership = state.memberships.at(meta.index);
    snapshots.ready = SnapshotState::Ready{std::move(meta), event.size, event.format};
  }
  if (!state.leading.has_value()) return;
  for (Progress& follower : state.leading->followers) {
    // Two snapshots of one point may differ. A failed read of the former one would void the new one, and two followers
    // would restart each other's transfers for ever.
    if (known && follower.transfer.has_value() && id_of(follower.transfer->meta) == id_of(snapshots.ready->meta))
      end_transfer(state, follower, false);
    if (follower.mode == Progress::Mode::kSnapshot && !follower.transfer.has_value()) serve(state, follower);
  }
}

void on_bytes(CoreState& state, SnapshotBytes event) {
  Progress* follower = state.find_follower(event.to);
  if (follower == nullptr || !follower->transfer.has_value()) return;
  SnapshotTransfer& transfer = *follower->transfer;
  if (transfer.reading != event.offset || transfer.meta.index != event.index) return;
  transfer.reading.reset();
  if (transfer.next != event.offset) return read_piece(state, *follower);
  // The follower may have been restarted with an older release.
  if (event.failed || follower->snapshot_format < transfer.format) {
    // That dump is gone. A newer one, made for another follower meanwhile, may be at hand and is not to be thrown away.
    auto& ready = state.snapshots.ready;
    if (ready.has_value() && id_of(ready->meta) == id_of(transfer.meta)) ready.reset();
    end_transfer(state, *follower, false);
    return serve(state, *follower);
  }
  if (transfer.next == transfer.offset) transfer.waited = 0;
  transfer.next += event.data.size();
  transfer.sent_last = event.last;
  state.send(follower->id, InstallSnapshot{transfer.meta, event.offset, std::move(event.data), event.last, transfer.size});
  read_piece(state, *follower);
}

void on_reply(CoreState& state, const Message& message, const InstallSnapshotReply& reply) {
  Progress* follower = replication::heard_from(state, message, reply.blank);
  if (follower == nullptr || follower->mode != Progress::Mode::kSnapshot || !follower->transfer.has_value())
    return;
  SnapshotTransfer& transfer = *follower->transfer;
  if (id_of(transfer.meta) != reply.snapshot) return;
  if (reply.installed) {
    const Index index = transfer.meta.index;
    end_transfer(state, *follower, true);
    if (index < state.kept.base().index) {
      // The log was cut further meanwhile; probing will find that out and ask for a newer snapshot.
      follower->acked(index);
      follower->become_probe();
    } else {
      replication::acked(state, *follower, index);
    }
    return;
  }
  // Before the first piece, a reply is about an earlier transfer.
  if (reply.next_offset == transfer.offset || transfer.next == 0) return;
  const bool has_advanced = transfer.offset < reply.next_offset && reply.next_offset < transfer.size;
  transfer.offset = reply.next_offset < transfer.size ? reply.next_offset : 0;
  transfer.waited = 0;
  if (!has_advanced) go_back(transfer);
  transfer.next = std::max(transfer.next, transfer.offset);
  if (follower->snapshot_format == 0)
    transfer.window = 1;
  else if (has_advanced)
    transfer.window = std::min(2 * transfer.window, state.config.snapshot_pieces_max);
  read_piece(state, *follower);
}

void resend_if_lost(CoreState& state, Progress& follower) {
  if (!follower.transfer.has_value() || follower.transfer->waited < state.config.resend_ticks()) return;
  follower.transfer->waited = 0;
  go_back(*follower.transfer);
  read_piece(state, follower);
}

void on_compact(CoreState& state, const Compact& event) {
  RALLY_CHECK(event.index <= state.applied, "compact", event.index, "applied", state.applied);
  if (state.snapshots.installing) return;
  const Index index = RALLY_PLANTED_BUG(kCompactBeyondApplied) ? state.log.deliverable() : event.index;
  if (state.log.base().index < index) {
    for (Index next = state.log.first_index(); next <= index; ++next) state.kept.add(state.log.at(next));
    state.log.compact_to(index);
    state.snapshots.compact_dirty = true;
    state.trace(trace::LogCompacted{index});
  }
  Index keep_after = state.log.base().index;
  if (state.leading.has_value()) {
    for (const Progress& follower : state.leading->followers) {
      const Index after = needs_after(state, follower);
      const uint64_t bytes_max = follower.is_alive() ? event.returning_bytes_max : event.absent_bytes_max;
      if (std::max(state.kept.base().index, event.forget_to) <= after && state.kept.bytes_after(after) <= bytes_max)
        keep_after = std::min(keep_after, after);
    }
  }
  forget_kept(state, keep_after);
}

void forget_kept(CoreState& state, Index index) {
  if (index <= state.kept.base().index) return;
  state.kept.forget_to(index);
  state.memberships.compact_to(index);
  state.snapshots.compact_dirty = true;
}

void on_install(CoreState& state, const Message& message, InstallSnapshot request) {
  if (!following::accept_leader(state, message)) return;
  SnapshotState& snapshots = state.snapshots;
  const EntryId id = id_of(request.meta);
  const bool blank = !state.is_bound();
  const bool over_newer = RALLY_PLANTED_BUG(kSnapshotOverNewerLog);
  if (id.index.is_zero() || id.term.is_zero() || message.term < id.term ||
      !validate_membership(request.meta.membership).is_ok())
    return;
  if (snapshots.installing) return;  // answered when the install is done
  if (snapshots.checking.has_value() || state.now < snapshots.refuses_until) return;
  if (!over_newer && (id.index <= state.log.commit() || state.log.matches(id))) {
    // We hold all that it covers: committed on the leader, so committed here.
    if (state.log.commit_to(id.index)) state.trace(trace::CommitAdvanced{id.index});
    state.matched = std::max(state.matched, id.index);
    drop_incoming(state);
    return state.send_when_durable(message.from, InstallSnapshotReply{id, 0, true, blank});
  }
  auto& incoming = snapshots.incoming;
  const bool same = incoming.has_value() && incoming->id == id && incoming->from == message.from &&
                    incoming->term == message.term;
  // A late piece of an older snapshot of the same leader does not interrupt a newer one.
  if (!same && incoming.has_value() && incoming->term == message.term && id < incoming->id) return;
  const uint64_t expected = same ? incoming->next_offset : 0;
  const bool begins = request.offset == 0;
  // If writing a piece takes longer than the leader waits, writing each repetition would never end.
  const bool is_repeated = same && request.size == incoming->size && request.offset + request.data.size() == expected &&
                           request.data.view() == incoming->newest_piece.view();
  if (is_repeated || (!begins && request.offset != expected && !RALLY_PLANTED_BUG(kSnapshotIgnoresOffset)))
    return state.send_when_durable(message.from, InstallSnapshotReply{id, expected, false, blank});
  incoming = SnapshotState::Incoming{id, message.from, message.term, request.offset + request.data.size(), request.size, state.now, request.data};
  if (begins) ++snapshots.receptions;
  const bool is_checked = request.last && state.config.checks_snapshots, last = request.last && !is_checked;
  if (is_checked) snapshots.checking = request.meta;
  snapshots.chunks.push_back({std::move(request.meta), request.offset, std::move(request.data), last,
                              is_checked ? SnapshotChunk::Then::kCheck : SnapshotChunk::Then::kWait, snapshots.receptions, request.size});
  if (is_checked) return;
  if (last) snapshots.installing = true;
  const InstallSnapshotReply reply{id, incoming->next_offset, last, blank};
  if (RALLY_PLANTED_BUG(kSnapshotAckBeforePersisted)) return state.send(message.from, reply);
  state.send_when_durable(message.from, reply);
}

void on_checked(CoreState& state, const SnapshotChecked& event) {
  SnapshotState& snapshots = state.snapshots;
  if (event.reception != snapshots.receptions || !snapshots.incoming.has_value() || snapshots.installing) return;
  std::optional<SnapshotMeta> meta = std::exchange(snapshots.checking, std::nullopt);
  if (!event.is_accepted) snapshots.refuses_until = state.now + state.config.resend_ticks();
  const bool follows = state.role == Role::kFollower && !state.is_contradicted && !state.is_older_copy;
  if (!event.is_accepted || !meta.has_value() || !follows || !is_incoming_needed(state)) return drop_incoming(state);
  const SnapshotState::Incoming& incoming = *snapshots.incoming;
  snapshots.chunks.push_back({std::move(*meta), incoming.next_offset, {}, true});
  snapshots.installing = true;
  state.send_when_durable(incoming.from, InstallSnapshotReply{incoming.id, incoming.next_offset, true, !state.is_bound()});
}

void expire_incoming(CoreState& state) {
  const SnapshotState& snapshots = state.snapshots;
  if (!state.config.checks_snapshots || !snapshots.incoming.has_value() || snapshots.checking.has_value() || snapshots.installing) return;
  if (!is_incoming_needed(state) || state.now - snapshots.incoming->advanced_at >= state.config.snapshot_expiry_ticks()) drop_incoming(state);
}

void installed(CoreState& state, SnapshotMeta meta) {
  SnapshotState& snapshots = state.snapshots;
  snapshots.installing = false;
  snapshots.incoming.reset();
  const EntryId id = id_of(meta);
  RALLY_CHECK(state.log.commit() < id.index || RALLY_PLANTED_BUG(kSnapshotOverNewerLog), "commit",
              state.log.commit(), "snapshot", id.index);
  state.log.reset(id);
  state.kept.reset(id);
  state.writes.truncate_from(Index(1));
  if (!RALLY_PLANTED_BUG(kSnapshotForgetsMembership))
    state.memberships.reset(id.index, std::move(meta.membership));
  else
    state.memberships.reset(id.index, state.memberships.current());
  state.applied = std::max(state.applied, id.index);
  state.delivered = RALLY_PLANTED_BUG(kSnapshotOverNewerLog) ? id.index : std::max(state.delivered, id.index);
  state.matched = id.index;
  snapshots.ready.reset();
  state.trace(trace::SnapshotInstalled{id});
}

}  // namespace rallypoint::raft::snapshotting
