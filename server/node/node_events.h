// The input and output of a node loop. Events arrive in its mailbox, and it acts through callbacks.
// LocalMember connects both to the other parts of a member.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <variant>
#include <vector>

#include "raft/core.h"
#include "server/common/protocol/api.h"
#include "server/common/threads/log_loop.h"
#include "server/coordination/cluster_info.pb.h"
#include "server/node/requests/long_reads.h"
#include "server/node/requests/snapshot_streams.h"
#include "server/state/state_machine.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {

class TransportStats;

/// The messages between members that are not part of Raft. The numbers are part of the peer protocol.
/// The CallService has 7, 8, 10 and 11.
enum PeerAppType : uint8_t {
  kForwardedCommands = 1,
  kLeaseQuestions = 2,
  kLeaseAnswers = 3,
  kMemberChange = 4,
  kMemberChangeAnswer = 5,
  kDigestReport = 6,
  kDoctorMessage = 9,  ///< Node gives these to the Doctor, and not to the node loop
  kRestartNotice = 12,
  kMemberCondition = 13,
  kRelayedRenewals = 14,
  kRelayedRenewalAnswers = 15,
};

/// True if the message must overtake the entries that a slow link holds. A large report of the doctor would
/// delay heartbeats.
constexpr bool is_urgent_app(uint8_t type, size_t bytes) {
  return type == kRelayedRenewals || type == kRelayedRenewalAnswers ||
         (type == kDoctorMessage && bytes <= 16 << 10);
}

struct PeerApp {
  NodeId from;
  uint8_t type;  ///< a PeerAppType, or a type of the service; others are ignored
  Bytes payload;
};
/// The process of a peer has ended.
struct PeerLost {
  NodeId peer;
  Term heard_in = {};  ///< the term in which a deferred event arrived; 0 = the current term
};
/// A peer says that this member was removed from the cluster.
struct PeerRemovedUs {
  NodeId peer;
};
/// A process asks to join, and meets this member's JoinPolicy.
struct JoinRequested {
  pb::JoinRequest request;
};
/// The number in --wanted-size-file has changed.
struct WantedSize {
  unsigned members = 0;
};
struct DiskMeasured {
  storage::DiskBudget budget;
  bool has_large_backup = false;  ///< It is deleted if the disk is full.
};

/// The snapshotter has loaded a snapshot from the leader. The log already begins after it.
struct SnapshotInstalled {
  std::unique_ptr<StateMachine> machine;
  raft::SnapshotMeta meta;
};
/// The snapshotter could not make a snapshot for a follower.
struct SnapshotFailed {
  Status status;
};
/// A check of all stored data has ended. DataLoss: the data is damaged.
struct StateChecked {
  Status status;
};
/// A defragmentation has ended. Cancelled: a snapshot has replaced the state.
struct Defragmented {
  Status status;
};
/// Ends the loop. A leader first tries to transfer leadership.
struct Shutdown {};

using NodeEvent =
    std::variant<std::vector<Request>, std::vector<raft::Message>, PeerApp, PeerLost, PeerRemovedUs,
                 raft::Persisted, SnapshotInstalled, raft::SnapshotReady, raft::SnapshotBytes,
                 raft::LogEntries, SnapshotPart, SnapshotFailed, StateChecked, Defragmented, JoinRequested,
                 WantedSize, DiskMeasured, StagedSnapshot, ReadTask, Shutdown>;

/// All are called on the loop's thread. Unless a comment says otherwise, they must be set and must not block.
struct NodeCallbacks {
  /// Appends to the log. If `may_wait`, it may block until the writes are durable and return true. Otherwise
  /// it returns false, and raft::Persisted arrives later.
  std::function<bool(std::vector<raft::Write>&&, bool may_wait)> write;
  std::function<void(std::vector<raft::Message>&&)> send;
  std::function<void(NodeId to, uint8_t type, Bytes payload)> send_app;
  /// These two serve a follower that needs a snapshot.
  std::function<void(std::shared_ptr<storage::Engine>, const raft::SnapshotMeta&, const SnapshotOrder&)>
      make_snapshot;
  std::function<void(const raft::SnapshotRead&)> read_snapshot;
  /// Ends the work of check_state early. StateChecked still arrives.
  std::function<void()> cancel_check = nullptr;
  /// Deletes the snapshot for followers. Later reads of it fail, and then Raft asks for another.
  std::function<void()> discard_snapshot = nullptr;
  /// Serves one from the log on the disk; raft::LogEntries arrives later. If it is null, no entries are kept.
  std::function<void(const raft::LogRead&)> read_log = nullptr;
  /// Serves a client that saves a snapshot.
  std::function<void(const SnapshotJob&, std::shared_ptr<storage::Engine>, const raft::SnapshotMeta&)>
      save_snapshot;
  /// Takes the state that a snapshot has replaced, because closing a large state takes long.
  std::function<void(std::unique_ptr<StateMachine>)> retire_state = [](auto) {};
  /// A membership change has entered the log or was applied, or a member's registration was applied.
  std::function<void(const StateMachine&)> members_changed;
  /// The published view shows for the first time that this member can answer any request. Called once.
  std::function<void()> ready = [] {};
  /// The view shows another cluster version, or a downgrade has begun or ended.
  std::function<void()> version_changed = [] {};
  /// This member was removed from the cluster and must stop. Called once.
  std::function<void(const std::string& why)> removed;
  /// A peer has proved that the data directory was rolled back. The member no longer votes or applies
  /// entries.
  std::function<void()> rolled_back = [] {};
  /// The leader lacks an entry that this member has committed. The member no longer votes or follows.
  std::function<void()> contradicted = [] {};
  /// This member's state differs from the majority's. It must stop and never use this data again.
  std::function<void(const Status&)> diverged;
  /// This member must stop at once. It does not return.
  std::function<void(const Status&)> fatal;
  /// Reads and writes the sockets in the middle of a turn. May be null.
  std::function<void()> serve = nullptr;
  /// Writes what was sent so far to the sockets. Otherwise it leaves after the turn.
  std::function<void()> flush = [] {};
  /// These two start background work, which ends with StateChecked and Defragmented. Starting one, or
  /// retiring the state, cancels the work that runs. Both are null if the engine has no files.
  std::function<void(std::shared_ptr<storage::Engine>, bool is_urgent)> check_state = nullptr;
  std::function<void(std::shared_ptr<storage::Engine>)> defragment = nullptr;
  /// Runs it on another thread, and sends it back as an event. Only needed with
  /// LongReads::Limits::has_workers.
  std::function<void(ReadTask)> run_read_task = nullptr;
  const LogStats* log_stats = nullptr;         ///< for the view; may be null
  const TransportStats* peer_stats = nullptr;  ///< for the view; may be null
};

}  // namespace rallypoint::server
