// Progress: what a leader knows about one other member's log, and how much it may have under way to it.
//
//   kProbe      one append at a time, until one is accepted: where the logs meet is not known
//   kReplicate  appends stream without waiting, up to the inflight bounds
//   kSnapshot   the member needs entries that are gone from the disk too; a snapshot is on its way (or being made)
//
// Owned by the leader's part of CoreState; forgotten with the leadership. Invariant: match < next.
#pragma once

#include <deque>
#include <optional>

#include "raft/config.h"
#include "raft/types.h"

namespace rallypoint::raft {

/// One snapshot on its way to a follower.
struct SnapshotTransfer {
  SnapshotMeta meta;
  uint64_t size = 0;     ///< bytes in all
  uint32_t format = 0;   ///< SnapshotReady::format
  uint64_t offset = 0;   ///< what the follower has
  uint64_t next = 0;     ///< what was sent; at least `offset`
  size_t window = 1;     ///< pieces that may be under way; it grows with each answer, and a loss resets it
  bool sent_last = false;
  std::optional<uint64_t> reading = {};  ///< the offset of the piece that the driver has been asked for
  Ticks waited = 0;      ///< since the last piece was sent or answered
};

class Progress {
 public:
  enum class Mode : uint8_t { kProbe, kReplicate, kSnapshot };

  Progress(Member member, Index next, Index keep_after = Index())
      : id(member.id), directory(member.directory), next(next), keep_after(keep_after) {}

  NodeId id;
  /// The disk whose acks count. 0 only for a learner that was added without: the first disk that answers is
  /// it.
  DirectoryId directory;
  Mode mode = Mode::kProbe;
  Index match;                ///< durably equal to our log up to here
  Index next;                 ///< the first entry not sent yet
  Index keep_after;           ///< while `match` is below it, the member may need all entries after this one
  Index commit_sent;          ///< the highest commit index that was sent
  uint64_t round = 0;         ///< the latest heartbeat round that was answered
  uint64_t answered = 0;      ///< which of all answers that was: who answered a round first has the lowest
  bool heard_before = false;  ///< the same for the check before
  bool heard = false;         ///< an answer came since the last check-quorum
  bool probe_sent = false;    ///< kProbe: an append is under way
  Ticks waited = 0;           ///< since the last answer that moved something, while something is under way
  std::optional<SnapshotTransfer> transfer;  ///< kSnapshot, once there is a snapshot
  uint32_t snapshot_format = 0;              ///< as of its last answer
  std::deque<Entry> from_disk;  ///< kReplicate: kept entries that were read and not sent yet
  bool reading = false;         ///< the driver has been asked for more of them

  [[nodiscard]] bool is_alive() const { return heard || heard_before; }
  [[nodiscard]] bool has_under_way() const { return probe_sent || !inflight_.empty(); }
  [[nodiscard]] bool may_send(const Config& config) const {
    if (mode == Mode::kProbe) return !probe_sent;
    return mode == Mode::kReplicate && inflight_.size() < config.inflight_appends_max &&
           inflight_bytes_ < config.inflight_bytes_max;
  }

  void become_probe();
  void become_replicate();
  void become_snapshot();
  /// An append that ends at `last` was sent.
  void sent(Index last, size_t bytes);
  /// An ack for `match`; true if it is news. Frees what it covers.
  bool acked(Index match);
  /// A refused append: `request_previous` was asked, the logs may meet at `meet`. False if it is old news.
  bool refused(Index request_previous, Index meet);

 private:
  struct Inflight {
    Index last;
    size_t bytes;
  };
  void clear_under_way();

  std::deque<Inflight> inflight_;
  size_t inflight_bytes_ = 0;
};

[[nodiscard]] const char* mode_name(Progress::Mode mode);

}  // namespace rallypoint::raft
