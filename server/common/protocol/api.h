// The seam between the protocols and the node: all that a handler may know. Requests go to the node by
// Backend::submit, in batches; answers come back by ReplySink::deliver, in batches, to the net loop that asked.
//
// Threads: submit() and the const snapshots are called from any net loop; deliver() from the node's own thread(s).
// Neither side ever waits for the other: both only post to a mailbox. Nothing here knows HTTP, Raft or a disk.
//
// The promise of the node: every V2Write, V2Read and ChangeMember gets exactly one Reply with `final`, at the latest
// after the node's own time-out (it holds requests through elections, so that clients see a pause and not an error).
// A V2Watch gets a Reply with `registered` first, unless it fails at once, then its events; the last one is `final`.
// After a CancelWatch replies may still be under way; the sink ignores tokens that it no longer knows.
#pragma once

#include <google/protobuf/message.h>

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "raft/base/cluster_id.h"
#include "raft/base/bytes.h"
#include "raft/base/cluster_version.h"
#include "raft/base/space_use.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "server/common/obs/histogram.h"
#include "server/common/protocol/backlog.h"
#include "server/common/protocol/freshness.h"
#include "server/common/protocol/memory_account.h"
#include "server/common/protocol/v3_kinds.h"
#include "storage/auth/caller.h"
#include "storage/service/answer.h"
#include "storage/v2/v2_stats.h"
#include "storage/v2/v2_types.h"

namespace rallypoint::auth { struct Policy; }

namespace rallypoint::server {

class ReplySink;
class SlowLog;
struct WorkTimes;

/// Whom to answer. `token` never repeats within a sink.
struct Call {
  ReplySink* sink = nullptr;
  uint64_t token = 0;
  /// The node checks its rights when the request executes, and answers with Policy::refusal() as a Status if they do not suffice.
  auth::Caller caller = auth::Caller::kAnonymous;
  Account account = {};  ///< of its connection
  uint64_t user = 0;     ///< Policy::user_id_of(caller), for fair shares. The node sets it.
};

// ---- requests: net loop -> node -----------------------------------------------------------------------------

struct V2Write { Call call; v2::WriteRequest request; };
/// `linearizable` false = this member's own state, perhaps old.
struct V2Read { Call call; v2::ReadRequest request; bool linearizable = true; };
struct V2Watch { Call call; v2::WatchRequest request; };
/// The client of this watch is gone; free it. Not answered. Unknown calls are ignored.
struct CancelWatch { Call call; };
/// Answered once it has taken effect and this member has applied it: with the Member (add) or Status OK. Else with
/// etcd's gRPC code and text for the reason, Unavailable (not done) or OutcomeUnknown. The view of the cluster that
/// follows the answer shows the change.
struct ChangeMember {
  enum class Kind : uint8_t { kAdd, kUpdate, kRemove, kPromote };
  Call call;
  Kind kind = Kind::kAdd;
  uint64_t id = 0;                      ///< all but add
  std::vector<std::string> peer_urls;   ///< add, update; parsed and normalised
  bool learner = false;                 ///< add
};

// etcd's v3 API. Requests come validated (server/clients/api/v3/validate.h); answers come as the encoded response message, made
// where the state is, so that nothing is copied into an intermediate form. `timeout` = how long the caller still waits,
// 0 = as long as the node itself would; the answer comes before it ends, so that the caller sees our reason.

/// What a client says with an idempotency key of the form SESSION/SEQUENCE. Then its write is never executed twice: if it was sent before
/// and its answer is not kept any more, the answer is DeadlineExceeded and nothing is executed (server/state/kept_answers.h).
struct KeySession {
  uint64_t answered_below = 0;  ///< the client waits for no answer to a lower sequence; 0 = the key belongs to no session
  Duration first_sent;          ///< how long ago it sent this call for the first time; 0 = it was not sent before
};

/// Goes through the log. `message` is the request's wire form, as it will stand in the log.
struct V3Write {
  using Kind = V3WriteKind;
  Call call;
  Kind kind = Kind::kPut;
  Bytes message;
  Duration timeout;
  std::string idempotency_key;  ///< empty = none; the same key and message again gets the first one's answer
  /// A transaction that makes this key for its caller: it is deleted again if the caller is gone by then. A range at the end of a
  /// branch is left out if it would visit many keys.
  std::string temporary_key = {};
  KeySession session = {};
  std::string secret = {};  ///< of kAuth and kRunToken: auth::kSecretBytes random bytes
  std::string client_address = {};  ///< of kLeaseGrant
  Charge charge = {};  ///< see hand_over()
};

/// Reads the state. The message is one of RangeRequest, TxnRequest (only ranges inside), LeaseTimeToLiveRequest,
/// LeaseLeasesRequest, HashKVRequest, HashRequest, AlarmRequest (GET), MemberListRequest, by `kind`.
/// kAuthBarrier has no message and is open to every caller. After its answer, an encoded ResponseHeader, Backend::auth_policy() is
/// at least as new as the cluster's was when the request was made.
/// kInspect has a request of rendezvous/inspect.proto. So has kInspectMember, which a member answers even while it catches up.
struct V3Read {
  enum class Kind : uint8_t { kRange, kRangeStream, kTxn, kLeaseTimeToLive, kLeaseLeases, kHashKv, kHash, kAlarms, kMemberList, kStatus, kAuthBarrier,
                              kInspect, kInspectMember };
  Call call;
  Kind kind = Kind::kRange;
  std::unique_ptr<google::protobuf::Message> message;
  bool linearizable = true;
  Duration timeout;
};

/// One renewal; answered with an encoded LeaseKeepAliveResponse (TTL 0 = no such lease), in the order of the requests.
struct V3KeepAlive {
  Call call;
  int64_t lease = 0;
  /// False for the waiter of a lock. It must not keep its place at a member that cannot tell it of its turn.
  bool may_be_relayed = false;
};

/// A stream of watches: opened by its first WatchMessage, ended by CancelCall. Answers are Reply::watch.
struct V3WatchMessage {
  Call call;
  std::unique_ptr<google::protobuf::Message> message;  ///< an etcdserverpb.WatchRequest
  Backlog::Part unhandled = {};                        ///< The transport sets it.
};
/// The stream's own queue is full (false), or has drained (true): the node holds its events back meanwhile and reads
/// them from history later.
struct V3WatchFlow {
  Call call;
  bool open = true;
  /// The client should go to another member. Its watchers get a progress notification, and then the stream gets an error.
  bool sends_away = false;
};

/// A call of rallypoint.v1 for the CallService; `message` is the request's wire form, validated. Answered with the encoded response.
/// It may be held until there is something to answer: with no `timeout`, as long as its client stays.
struct RallyCall {
  Call call;
  service::Kind kind = {};
  Bytes message;
  bool logged = false;  ///< it changes something: through the log at once; else it is a linearizable question
  Duration timeout;
  std::string idempotency_key = {};  ///< as of a V3Write
  /// A question whose caller polls: it may wait some milliseconds, so that more of them share a read index.
  bool patient = false;
  /// Its caller knows other members and asks one of them if this one answers Unavailable.
  bool movable = false;
  KeySession session = {};
  bool has_waited_for_memory = false;  ///< so the node does not refuse it for its size
  uint64_t port = 0;  ///< If it came through a port of the service: a number of that port.
  bool has_returned = false;  ///< Its caller has just tried the other members in vain.
};

/// The next part of a kRangeStream or V3Snapshot answer (Reply::final false) may come.
struct V3More { Call call; };
/// The state as a stream of SnapshotResponse messages, the SHA-256 last.
struct V3Snapshot { Call call; };
/// Answered with the encoded response message.
struct V3MoveLeader { Call call; uint64_t target = 0; Duration timeout; };
struct V3Defragment { Call call; Duration timeout = {}; };

/// The client of this call is gone: frees its watches, its waiting reads, its streams. A write already proposed goes on.
/// Not answered. Unknown calls are ignored.
struct CancelCall {
  Call call;
  bool given_up = false;  ///< we hung up, as after a silence: the client may live, and believe that its call is held
  /// The client stays. Only a v3 write that was never proposed ends, and it is answered with the reason kNotCurrent.
  bool only_if_unproposed = false;
};

using Request = std::variant<V2Write, V2Read, V2Watch, CancelWatch, ChangeMember, V3Write, V3Read, V3KeepAlive, V3WatchMessage, V3WatchFlow,
                             V3More, V3Snapshot, V3MoveLeader, V3Defragment, RallyCall, CancelCall>;

/// A transport charges a request until its call ends. A write may outlive its call, so it takes the charge along, unless its handler keeps a key.
inline void hand_over(Charge& charge, Request& request) {
  if (auto* write = std::get_if<V3Write>(&request); write != nullptr && write->temporary_key.empty()) write->charge = std::move(charge);
}

// ---- what a handler may see of the cluster ------------------------------------------------------------------

struct Member {
  uint64_t id = 0;
  std::string name;  ///< empty until the member has started
  std::vector<std::string> peer_urls;    ///< "http://host:port", no trailing slash
  std::vector<std::string> client_urls;  ///< as advertised; the same strings on every member
  bool is_learner = false;  ///< until it is promoted; a member added as a voter that still catches up is none
  bool is_voter = false;    ///< it counts for the quorum, which one that catches up does not
};

enum class ViewRole : uint8_t { kFollower, kCandidate, kLeader, kLearner };

/// How replication to one follower goes; a leader's view has one for each.
struct FollowerView {
  uint64_t id = 0;
  uint64_t append_success = 0;
  uint64_t append_failure = 0;
  double latency_current_ms = 0;
  double latency_average_ms = 0;
  double latency_deviation_ms = 0;
  double latency_minimum_ms = 0;
  double latency_maximum_ms = 0;
  Histogram::Picture round_trips;  ///< of heartbeats
};

/// What went between this member and another one since the start.
struct PeerView {
  uint64_t id = 0;
  uint64_t sent_bytes = 0, received_bytes = 0;
  uint64_t not_sent = 0;  ///< messages for which there was no way
  bool is_connected = false;  ///< now: it answers on both lanes that this member has dialled
  uint64_t disconnections = 0;
};

/// The v3 store as this member has it; counts since the start, or since a snapshot took the state's place.
struct StoreView {
  int64_t revision = 0, compacted = 0;
  uint64_t keys = 0, leases = 0;
  uint64_t newest_bytes = 0;                                        ///< the part of db_bytes_in_use that no compaction frees
  uint64_t puts = 0, deletes = 0, ranges = 0, txns = 0;             ///< operations in transactions included
  uint64_t leases_granted = 0, leases_revoked = 0, leases_expired = 0, leases_renewed = 0;
  uint64_t watchers = 0, slow_watchers = 0, watch_streams = 0, events = 0;  ///< sent to watchers
  uint64_t pending_events = 0, compacted_rows = 0;
  int64_t compacted_unix_ns = 0;  ///< It is 0 until this process sees a compaction.
};

/// What only the member's files tell. It is up to a few seconds old.
struct FilesView {
  uint64_t disk_bytes = 0, disk_free_bytes = 0;  ///< of the data directory's file system; both 0 = unknown
  std::map<std::string, int64_t> certificates_expire_unix_s;  ///< by use, such as "client port" or "peer CA"
};

/// See server/coordination/calls/write_queue.h.
struct OverloadView {
  uint64_t queued_writes = 0;
  uint64_t refused_writes = 0;  ///< since the start
  bool is_overloaded = false;
  // The others describe the newest overload.
  std::optional<Instant> seen_at;  ///< for the last time
  uint64_t refused_before = 0;     ///< refused_writes at its start
  uint64_t user = 0;               ///< Call::user of the client with the most waiting writes
  std::string address;             ///< of its busiest connection; empty = unknown
};

/// ClusterView::advice begins with this while a cluster and its recovered successor both have a quorum.
inline constexpr std::string_view kRivalAdvice = "two clusters take writes: ";

/// A consistent picture of this member and the cluster, some 50 ms old at most.
struct ClusterView {
  Instant active_at;            ///< when the node loop last read the monotonic clock; 0 = it has not begun
  uint64_t cluster_id = 0;
  uint64_t member_id = 0;
  std::vector<Member> members;  ///< sorted by id, own one included
  std::vector<uint64_t> removed_members;  ///< ids of former members
  uint64_t leader_id = 0;       ///< 0 = none known
  ViewRole role = ViewRole::kFollower;
  uint64_t raft_term = 0;
  uint64_t commit_index = 0;
  uint64_t applied_index = 0;
  uint64_t leader_changes = 0;
  uint64_t proposals_pending = 0;
  uint64_t proposals_failed = 0;     ///< writes that were not known to be applied in time
  uint64_t append_requests_received = 0;
  uint64_t append_requests_sent = 0;
  /// That of the data of this member. After a downgrade the lower one only when an older release could open them.
  ClusterVersion cluster_version = ClusterVersion::k1;
  std::optional<ClusterVersion> downgrade_to;  ///< see StateMachine::Downgrade; done when cluster_version is that
  uint64_t decompression_unread_bytes = 0, decompression_missing_bytes = 0;  ///< see storage::CompressedFiles
  int64_t start_unix_ns = 0;         ///< wall time of the process's start, for display
  int64_t leader_start_unix_ns = 0;  ///< wall time at which the leader was first seen, for display
  uint64_t requests = 0;             ///< of all protocols, that have reached the node loop
  Histogram::Picture writes;         ///< see Proposals::durations()
  uint64_t wal_bytes_written = 0;
  Histogram::Picture wal_syncs;      ///< of the log, each with the write before it
  Histogram::Picture commits;        ///< of applied changes to the engine
  uint64_t slow_applies = 0;         ///< batches of entries that took longer than --warning-apply-duration
  std::shared_ptr<const WorkTimes> work_times;  ///< may be null
  bool is_defragmenting = false;
  Histogram::Picture defragmentations;
  bool is_loading_snapshot = false;
  uint64_t auth_revision = 0;
  uint64_t late_heartbeats = 0;      ///< as a leader, by more than an interval
  uint64_t slow_reads = 0;           ///< rounds for linearizable reads that had to be asked for again
  uint64_t failed_reads = 0;         ///< linearizable reads that were not confirmed in time
  OverloadView overload;
  StoreView store;
  std::vector<PeerView> peers;
  uint64_t state_checks = 0;         ///< of all stored data, that found it intact
  int64_t state_checked_unix_ns = 0; ///< wall time of the last one, or of the start, which reads all data too
  int64_t newest_backup_unix_ns = 0; ///< wall time of the newest good scheduled backup; 0 = none known
  std::string backup_error;          ///< empty unless the last attempt has failed
  Duration backup_interval;          ///< 0 = backups are not scheduled
  uint64_t db_bytes = 0;
  uint64_t db_bytes_in_use = 0;      ///< live bytes of the v3 keyspace: what the quota counts
  int64_t quota_bytes = 0;           ///< 0 = none
  std::shared_ptr<const std::vector<LimitUse>> limits;  ///< quotas and limits of the cluster; may be null
  std::shared_ptr<const MemoryPools> memory;            ///< may be null
  std::shared_ptr<const FilesView> files;               ///< may be null
  unsigned wanted_size = 0;                             ///< by this member's --wanted-size-file; 0 = none
  struct Alarm { uint64_t member_id = 0; int type = 0; };  ///< an etcdserverpb::AlarmType
  std::vector<Alarm> alarms;
  std::vector<FollowerView> followers;
  v2::StoreStats v2;
  uint64_t v2_watchers = 0;
  bool has_client_data = false;      ///< a client has written something since the founding
  uint64_t serial = 0;               ///< grows with each new picture
  ServiceState service;
  /// Empty = healthy. Otherwise why this member can't serve, e.g. "data directory is damaged".
  std::string unhealthy_reason;
  /// The reasons of `unhealthy_reason` and `advice`, if they have one.
  Reason unhealthy_cause = Reason{}, advice_cause = Reason{};
  /// One of the WAITING and HELD states. For a member of a cluster it is kNone, or kDiskFull while it has no room to start.
  Reason lifecycle_state = Reason{};
  /// Empty, or how this member's state differs from that of members of another release.
  std::string difference;
  /// Empty, or what is wrong with the other members, and the next command. It is up to a few seconds old.
  std::string advice;
  /// What this member has seen at the peer ports (raft/base/cluster_advice.h). It is as old as `advice`.
  std::vector<std::string> seen_members;
  /// Empty, or how far this member has come with a snapshot from the leader.
  std::string snapshot_progress;

  [[nodiscard]] bool has_leader() const { return leader_id != 0; }
  [[nodiscard]] bool is_leader() const { return leader_id != 0 && leader_id == member_id; }
  /// True if the disk has had no room to open the state. An empty list would make clients forget their endpoints.
  [[nodiscard]] bool lacks_member_list() const;
  [[nodiscard]] bool is_connected_to(uint64_t id) const {
    for (const PeerView& peer : peers)
      if (peer.id == id) return peer.is_connected;
    return false;
  }
  [[nodiscard]] const Member* find(uint64_t id) const {
    for (const Member& member : members)
      if (member.id == id) return &member;
    return nullptr;
  }
};

class Backend {
 public:
  virtual ~Backend() = default;
  /// Takes the requests over, in order per caller. Never blocks.
  virtual void submit(std::vector<Request>&& requests) = 0;
  /// How many calls of submit() there were, and how many of them no longer wait. It takes no lock.
  struct Batches {
    uint64_t submitted = 0, taken = 0;
  };
  [[nodiscard]] virtual Batches batches() const { return {}; }
  /// Answers an encoded v1.SeriesRequest at once, with the series that the caller may read.
  [[nodiscard]] virtual Result<Bytes> read_series(auth::Caller /*caller*/, std::string_view /*request*/) const {
    return Status(Code::kUnimplemented, "rallypoint: this server keeps no time series");
  }
  /// Appends the lines of /metrics about limits and about the service, as far as the caller may read them. Without
  /// a caller they name no job or key, even while the member does not know yet whether there are users.
  virtual void append_service_metrics(std::string& /*out*/, std::optional<auth::Caller> /*caller*/) const {}
  /// Cheap enough for one call per status request, not per key request.
  [[nodiscard]] virtual ClusterView cluster_view() const = 0;
  /// It is in every answer of the keys API. It is 0 while the member has no identity, and constant afterwards.
  [[nodiscard]] virtual uint64_t cluster_id() const = 0;
  /// The same for users that keep it.
  [[nodiscard]] virtual ClusterId shared_cluster_id() const { return cluster_id(); }
  /// Users and roles as this member has applied them, published before any reply that follows from them. It takes a lock, so keep
  /// the result until auth_serial() differs from its Policy::serial. Null if the backend has no users: authentication is off.
  [[nodiscard]] virtual std::shared_ptr<const auth::Policy> auth_policy() const { return nullptr; }
  /// Cheap enough for every request.
  [[nodiscard]] virtual uint64_t auth_serial() const { return 0; }
  /// True until a new, wiped or restarted member is ready. It may lack users meanwhile. It takes no lock.
  [[nodiscard]] virtual bool is_catching_up() const { return false; }
  /// Whether this member is current. It takes no lock.
  [[nodiscard]] virtual ServiceState service_state() const { return {}; }
  /// False while the data directory cannot be opened, so that nobody knows whether authentication is on.
  [[nodiscard]] virtual bool knows_users() const { return true; }
  /// Starts Doctor.Examine without the node loop. One Reply follows, with Bytes or a Status. False if the backend has no doctor.
  virtual bool examine(const Call& /*call*/, const Bytes& /*request*/) { return false; }

  /// It may be replaced only before clients connect.
  std::shared_ptr<MemoryPools> memory = std::make_shared<MemoryPools>();
  /// Likewise. If it is null, no slow request is logged.
  std::shared_ptr<SlowLog> slow_log;
};

// ---- answers: node -> net loop ------------------------------------------------------------------------------

/// One part of a v3 watch stream: an encoded WatchResponse of which only watch_id (field 2) is missing, shared between
/// all watchers that get the same; the net loop appends the id. -1 is an id like any other.
struct WatchPart {
  int64_t watch_id = 0;
  Bytes response;
};
/// What a watch stream gets from one turn of the node loop, in order.
struct WatchParts { std::vector<WatchPart> parts; };

/// One answer, or one part of a watch. Of the headers: X-Etcd-Index = etcd_index, X-Raft-Index, X-Raft-Term.
struct Reply {
  uint64_t token = 0;
  /// Nothing (monostate) only with `registered`. Status: the node gave up (Unavailable, DeadlineExceeded,
  /// OutcomeUnknown ...), or the result of ChangeMember (OK for update and remove).
  /// Bytes: an encoded v3 response message.
  std::variant<std::monostate, v2::EventPtr, v2::Error, Status, Member, Bytes, WatchParts> body;
  /// For a watch: the index when it was registered. For a ChangeMember: the member's id. For the rest: the index of the
  /// outcome.
  uint64_t etcd_index = 0;
  uint64_t raft_index = 0;
  uint64_t raft_term = 0;
  bool registered = false;  ///< the watch stands: send the headers now, the body follows
  bool final = true;        ///< nothing follows for this token
  bool is_exclusive = false;  ///< its Bytes are a string that nothing else refers to; see OutputQueue::append()
  /// The event's JSON line if somebody has already encoded it (shared between watchers); empty = not encoded yet.
  Bytes encoded;
  Charge charge;  ///< of a large answer, until its connection has queued it
};

/// A net loop's mailbox.
class ReplySink {
 public:
  virtual ~ReplySink() = default;
  /// Thread safe; only posts. One wake-up of the loop per call.
  virtual void deliver(std::vector<Reply>&& replies) = 0;
};

}  // namespace rallypoint::server
