// Snapshotting: cutting the log, and bringing a member up to date whose next entries were cut (paper 7).
//
//   leader                                   driver                  follower
//   snapshot_wanted ----------------------->  makes one
//   <--- SnapshotReady{meta, size} ---------
//   snapshot_reads{offset} ---------------->  reads
//   <--- SnapshotBytes{offset, data} -------
//   InstallSnapshot{meta, offset, data} ------------------------------>  Write{chunk}
//   <--- InstallSnapshotReply{next_offset}, once the write is durable --
//   ... until the last piece is durable: then it is installed, and the follower's log begins right after it.
//
// The entries after the snapshot are kept on the disk until the follower has them (kept_log.h). Otherwise it would need
// the next snapshot at once, and under steady writes so for ever (etcd#4055).
//
// Several pieces are under way to a follower at a time. Its offset says what comes next after a lost message, so a
// transfer goes on where it stopped unless one side has restarted. Two snapshots of the same point need not be
// equal byte for byte, so a piece at offset 0 begins anew, unless it equals all that has arrived. While
// the last piece is with the log loop the follower takes no appends and does not campaign, since its log is
// about to be replaced.
//
// With Config::checks_snapshots, the driver verifies a complete snapshot before it is installed. That takes long, so the follower
// votes meanwhile. If the driver refuses it, for damage or lack of room, the follower keeps its log and state. After a pause it
// asks for offset 0, which leaders of all releases understand.
#pragma once

#include "raft/core_state.h"

namespace rallypoint::raft::snapshotting {

// Leader.
/// `follower` has just become kSnapshot: begin with the snapshot at hand, or ask the driver for one.
void serve(CoreState& state, Progress& follower);
void on_ready(CoreState& state, SnapshotReady event);
void on_bytes(CoreState& state, SnapshotBytes event);
void on_reply(CoreState& state, const Message& message, const InstallSnapshotReply& reply);
/// A heartbeat was answered: send the pieces again if none was answered for long.
void resend_if_lost(CoreState& state, Progress& follower);

// Any role.
void on_compact(CoreState& state, const Compact& event);
/// Lets the entries up to `index` go from the disk. Requires index <= the base of the log.
void forget_kept(CoreState& state, Index index);
// Follower.
void on_install(CoreState& state, const Message& message, InstallSnapshot request);
void on_checked(CoreState& state, const SnapshotChecked& event);
/// Has the pieces of a transfer deleted when it has stopped or is of no more use. Called at each tick.
void expire_incoming(CoreState& state);
/// The last piece is durable and verified.
void installed(CoreState& state, SnapshotMeta meta);

}  // namespace rallypoint::raft::snapshotting
