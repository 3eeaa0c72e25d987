// Config: the settings of one node's Raft. Constant for the life of a Core.
#pragma once

#include <cstddef>

#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::raft {

/// Settings of one node. validate() names the first bad field.
struct Config {
  NodeId id;                            ///< this member; not 0
  DirectoryId directory;                ///< random id of this data directory; not 0
  Ticks heartbeat_ticks = 1;            ///< a leader speaks at least this often; >= 1
  Ticks election_ticks = 10;            ///< base election time-out, randomised in [n, 2n); > heartbeat_ticks
  /// If not 0, a follower gives up on a silent leader after [n, 1.5n] ticks instead of an election time-out.
  /// Above heartbeat_ticks, and at most election_ticks.
  Ticks leader_silence_ticks = 0;
  Ticks disk_stall_ticks = 30;          ///< a write of this age means a stalled disk (leader_disk.h); 0 = never
  size_t append_bytes_max = 1 << 20;    ///< payload bytes of one AppendEntries; one entry always fits
  size_t append_entries_max = 4096;     ///< entries of one AppendEntries
  size_t inflight_appends_max = 256;    ///< AppendEntries under way to one follower
  size_t inflight_bytes_max = 8 << 20;  ///< payload bytes under way to one follower
  size_t uncommitted_bytes_max = 64 << 20;  ///< proposals beyond this are rejected as ResourceExhausted
  size_t snapshot_chunk_bytes = 1 << 20;
  size_t snapshot_pieces_max = 16;  ///< under way to one follower
  /// What this node can receive; a node that states a higher number can receive the same. 0 is that of older releases,
  /// which also take only one piece at a time. Other numbers are the driver's.
  uint32_t snapshot_format = 0;
  /// A received snapshot is installed only after the driver has accepted it with SnapshotChecked (snapshotting.h).
  bool checks_snapshots = false;
  /// A follower that has applied nothing of its log, as while it loads a snapshot, takes no entries beyond this.
  size_t unapplied_bytes_max = 512 << 20;
  [[nodiscard]] Status validate() const;

  /// After this long without an answer something under way counts as lost: as long as a slow disk may take in
  /// good order, since what is sent twice for nothing is bulk.
  [[nodiscard]] Ticks resend_ticks() const { return election_ticks; }
  /// A snapshot that makes no progress for this long is deleted, at both ends.
  [[nodiscard]] Ticks snapshot_expiry_ticks() const { return 30 * election_ticks; }
  /// A follower that has heard its leader within this time neither campaigns nor votes.
  [[nodiscard]] Ticks silence_ticks() const {
    return leader_silence_ticks != 0 ? leader_silence_ticks : election_ticks;
  }
};

}  // namespace rallypoint::raft
