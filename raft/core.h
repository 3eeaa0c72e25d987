// Core: one node's Raft, whole and pure. An event goes in with step(), effects come out with take_output().
// It has no clock, no I/O, no threads, no logging and no randomness but its seed: the same events give the
// same outputs, byte for byte.
//
// Owned by the node loop; not thread safe. step() never blocks, is total (any well-formed message in any
// state) and finishes its work before it returns. Input from peers can never make it abort; a broken
// invariant does.
//
// What the driver must do with an Output, in this order:
//   1. hand `writes` to the log (in order); tell the core Persisted{n} when writes up to n are durable;
//   2. send `messages` (they are safe to send at once: whatever vouches for durability is held inside the
//   core
//      until the Persisted event that it waits for);
//   3. apply `committed` in order, then tell Applied{index};
//   4. answer `reads` once the state machine has applied at least `index`.
// Rules: Ongaro's thesis (2014), chapters 3, 4, 6, 9.6, 10.2.1; where a rule is ours, its unit says so.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "raft/base/status.h"
#include "raft/config.h"
#include "raft/message.h"
#include "raft/observer.h"
#include "raft/types.h"

namespace rallypoint::raft {

/// What the node found on its disk at start. A blank directory: all zero, `snapshot.membership` = the
/// bootstrap membership with unbound directories (or empty: then the node waits to be added as a learner).
struct RestoredState {
  HardState hard_state;
  SnapshotMeta snapshot;       ///< where the log starts; {0, 0, bootstrap membership} if it was never cut
  std::vector<Entry> entries;  ///< from snapshot.index + 1 on, contiguous
  Index applied;               ///< what the state machine holds durably; >= snapshot.index
  std::vector<Receipt> receipts = {};  ///< any that were kept, or that peers have named
};

// ---- events
// -------------------------------------------------------------------------------------------------

/// A message from a peer has arrived (its `to` is this node).
struct MessageReceived {
  Message message;
};

/// Commands to replicate, in order. Only a leader takes them; others answer each with a Rejection.
struct Propose {
  struct Item {
    uint64_t tag = 0;  ///< the driver's name for it, given back in a Rejection
    Bytes payload;
  };
  std::vector<Item> batch;
};

/// One linearizable read point for everything that the driver gathered. Ids never repeat in a process.
struct Read {
  uint64_t id = 0;
};

/// Writes up to `number` are durable.
struct Persisted {
  WriteNumber number;
};

/// The state machine has applied up to `index`.
struct Applied {
  Index index;
};

/// The leader's process is known dead (its connection broke and a reconnect was refused): elect without
/// waiting.
struct LeaderGone {
  NodeId node;
  Term term;
};

/// A snapshot that SnapshotWanted asked for exists: `meta` says what it covers, `size` its bytes. Index 0 = it could not
/// be made; who still needs one asks again.
struct SnapshotReady {
  SnapshotMeta meta;
  uint64_t size = 0;
  uint32_t format = 0;  ///< the lowest Config::snapshot_format that can receive it
};
/// The bytes that SnapshotRead asked for. Empty data with `failed` = it can't be read; the core starts anew.
struct SnapshotBytes {
  NodeId to;
  Index index;
  uint64_t offset = 0;
  Bytes data;
  bool last = false;
  bool failed = false;
};

/// Whether a received snapshot may be installed. The driver answers SnapshotChunk::Then::kCheck with it, and may refuse earlier.
struct SnapshotChecked {
  uint64_t reception = 0;
  bool is_accepted = false;
};
/// The entries that LogRead asked for, from `first` on. None = they can't be read; the follower gets a snapshot.
struct LogEntries {
  NodeId to;
  Index first;
  std::vector<Entry> entries;
};

/// The state machine holds everything up to `index` durably; the core drops these entries from its memory. `index` <=
/// applied. A leader has them kept on the disk for each follower that lacks no more than a limit (kept_log.h).
struct Compact {
  Index index;
  uint64_t absent_bytes_max = 0;     ///< the limit for a follower that does not answer
  uint64_t returning_bytes_max = 0;  ///< the limit for one that does
  Index forget_to = {};              ///< no entry up to here is kept
};

/// Change who votes. Several at once go through joint consensus; one voter more or less does not need it.
struct ChangeMembership {
  /// kAddVoter: a learner that the leader promotes by itself as soon as it has caught up.
  enum class Kind : uint8_t { kAddLearner, kPromote, kDemote, kRemove, kSetContext, kAddVoter };
  struct Change {
    Kind kind;
    NodeId id;
    DirectoryId directory;
  };
  uint64_t tag = 0;
  std::vector<Change> changes;
  Bytes context;  ///< replaces Membership::context if `set_context`
  bool set_context = false;
};

/// Hand leadership to `to` (0 = the most up to date voter). Answered by TransferResult.
struct TransferLeadership {
  NodeId to;
};

using Event = std::variant<MessageReceived, Propose, Read, Persisted, Applied, LeaderGone, SnapshotReady,
                           SnapshotBytes, SnapshotChecked, LogEntries, Compact, ChangeMembership, TransferLeadership>;

// ---- effects
// ------------------------------------------------------------------------------------------------

enum class Role : uint8_t { kFollower, kPreCandidate, kCandidate, kLeader };
const char* role_name(Role role);

/// Who this node is and whom it follows; emitted when it changed.
struct SoftState {
  Role role = Role::kFollower;
  Term term;
  NodeId leader;  ///< 0 = unknown
  friend bool operator==(const SoftState&, const SoftState&) = default;
};

struct Rejection {
  uint64_t tag = 0;
  Status status;
  NodeId leader;
};
struct ReadResult {
  uint64_t id = 0;
  Status status;
  Index index;
};  ///< status OK: serve when applied >= index
struct MembershipResult {
  uint64_t tag = 0;
  Status status;
};  ///< OK once committed (and the joint phase left)
struct TransferResult {
  Status status;
};
struct SnapshotRead {
  NodeId to;
  Index index;
  uint64_t offset = 0;
  size_t bytes = 0;
};

/// Asks for kept entries from `first` on: at least one, at most up to `last`, and about `bytes` of them.
struct LogRead {
  NodeId to;
  Index first;
  Index last;
  size_t bytes = 0;
};

struct Output {
  std::vector<Write> writes;
  std::vector<Message> messages;
  std::vector<Entry> committed;  ///< contiguous, committed and durable in this node's own log
  std::vector<ReadResult> reads;
  std::vector<Rejection> rejections;
  std::vector<MembershipResult> membership_results;
  std::vector<TransferResult> transfer_results;
  std::vector<SnapshotRead> snapshot_reads;
  std::vector<LogRead> log_reads;       ///< answer each with LogEntries
  uint32_t snapshot_format = 0;         ///< the highest SnapshotReady::format that is of use
  bool snapshot_wanted = false;         ///< make a snapshot of the state as applied now; answer SnapshotReady
  bool is_older_copy = false;           ///< the directory was rolled back; the core does nothing any more
  bool is_contradicted = false;         ///< the leader lacks an entry that is committed here; likewise
  std::optional<SoftState> soft_state;  ///< set when changed
  [[nodiscard]] bool empty() const;
  /// What came later.
  void append(Output&& next);
};

class CoreState;  // the parts, in core_state.h; shared by the handlers only

class Core {
 public:
  /// Requires config.validate() OK. `observer` may be null; it is told typed events and must not call back.
  Core(Config config, uint64_t seed, RestoredState restored, Observer* observer = nullptr);
  ~Core();
  Core(const Core&) = delete;
  Core& operator=(const Core&) = delete;

  void step(Event event);
  /// One tick of logical time; the driver calls it at a steady pace.
  void tick();
  /// Has the commit index written with the next output, instead of when the disk is idle.
  void store_commit();
  /// Starts a pre-vote now, unless a leader is known or an election is under way.
  void campaign();
  /// Everything that happened since the last call. Cheap if nothing did.
  [[nodiscard]] Output take_output();

  // What can be asked at any time (for status pages, tests and invariants).
  [[nodiscard]] SoftState soft_state() const;
  [[nodiscard]] Index commit() const;
  [[nodiscard]] Index last_index() const;
  [[nodiscard]] Index first_index() const;
  /// Requires first_index() <= index <= last_index().
  [[nodiscard]] const Entry& entry(Index index) const;
  [[nodiscard]] const Membership& membership() const;
  [[nodiscard]] EntryId last_id() const;
  [[nodiscard]] const std::vector<Receipt>& receipts() const;
  /// True if entries before first_index() are kept on the disk.
  [[nodiscard]] bool keeps_entries() const;
  /// At a leader: up to where the log of this follower is known to equal its own. Otherwise 0.
  [[nodiscard]] Index match_of(NodeId follower) const;
  struct Reception {
    uint64_t bytes = 0;
    uint64_t size = 0;  ///< 0 = unknown
  };
  /// How far a snapshot from the current leader has arrived.
  [[nodiscard]] std::optional<Reception> reception() const;
  /// The whole state, for tests/raft/support/invariants.h.
  [[nodiscard]] const CoreState& state() const { return *state_; }

 private:
  std::unique_ptr<CoreState> state_;
};

}  // namespace rallypoint::raft
