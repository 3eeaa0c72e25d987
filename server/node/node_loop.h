// NodeLoop: the one thread that owns raft::Core, the state machine and the requests of this node's clients. It takes
// everything that waits in its mailbox at once, steps the core, carries its effects out, applies what is committed,
// and hands replies back in one batch per net loop. It never touches a disk but for the engine's memtable, and never a
// socket: the log loop, the snapshotter and the transport do, and answer into the mailbox.
//
// Core and state machine share the thread because on few cores a hand-over per batch costs more than it wins; they
// meet only in drain(), so that they can be parted again.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <mutex>
#include <variant>
#include <vector>

#include "raft/core.h"
#include "server/api/api.h"
#include "server/coordination/auto_compactor.h"
#include "server/coordination/cluster_clock.h"
#include "server/coordination/digest_checker.h"
#include "server/coordination/follower_stats.h"
#include "server/coordination/logged_commands.h"
#include "server/coordination/membership_coordinator.h"
#include "server/node/slice_pacer.h"
#include "server/requests/requests.h"
#include "server/state/state_machine.h"
#include "server/system/clock.h"
#include "server/threads/log_loop.h"
#include "server/threads/mailbox.h"

namespace rallypoint::server {

class TransportStats;

struct PeerApp { NodeId from; uint8_t type; Bytes payload; };
struct PeerLost { NodeId peer; Term heard_in = {}; };  // the term, if it is not the present one
/// A peer says that this member was removed from the cluster.
struct PeerRemovedUs { NodeId peer; };
/// Opened where it was loaded, beside this loop and the log: that takes seconds for a large state. The log begins behind it already.
struct SnapshotInstalled { std::unique_ptr<StateMachine> machine; raft::SnapshotMeta meta; };
struct SnapshotFailed { Status status; };
/// Hand leadership over if it is ours, then end the loop.
struct Shutdown {};

using NodeEvent = std::variant<std::vector<Request>, std::vector<raft::Message>, PeerApp, PeerLost, PeerRemovedUs, raft::Persisted, SnapshotInstalled,
                               raft::SnapshotReady, raft::SnapshotBytes, SnapshotPart, SnapshotFailed, Shutdown>;

struct NodeSettings {
  raft::Config raft;
  uint64_t seed = 0;                 ///< of the election jitter
  uint64_t cluster_id = 0;
  Duration tick = Duration::millis(10);  ///< while nothing happens, one in five, for five
  uint64_t compact_entries = 10000;  ///< the log is cut after so many entries (snapshot-count)
  uint64_t keep_entries = 5000;      ///< entries kept behind the cut for followers that lag a little
  uint64_t compact_bytes = 64 << 20; ///< ... or so many bytes: the log since the cut is in memory; half of it is kept
  AutoCompaction auto_compaction;
  Duration digest_period = DigestChecker::kPeriod;
  Duration breath = Duration::millis(50);  ///< in the middle of long work on the state, the other members are heard so often
  uint32_t yield_steps = 256;             ///< and the clock is looked at after so many steps (raft/base/yield.h)
  uint32_t slices_per_turn_max = 256;      ///< of long work; a real clock ends them sooner (server/node/slice_pacer.h)
  uint64_t nonce = 0;                ///< random per process, for the registration
  std::string name;
  std::vector<std::string> client_urls;
  StateSettings state;
  Requests::Limits requests;
  ApplyGuard* guard = nullptr;       ///< leaves out what crashed this process; null = nothing
};

class NodeLoop {
 public:
  /// Where effects go; all of them only post, none may be empty. A simulator puts its own in.
  struct Ports {
    /// True: they are durable already, and no raft::Persisted comes. Only if `may_wait`: nobody waits for this loop more
    /// than for the disk.
    std::function<bool(std::vector<raft::Write>&&, bool may_wait)> write;
    std::function<void(std::vector<raft::Message>&&)> send;
    std::function<void(NodeId to, uint8_t type, Bytes payload)> send_app;
    std::function<void(std::shared_ptr<storage::Engine>, const raft::SnapshotMeta&)> make_snapshot;
    std::function<void(const raft::SnapshotRead&)> read_snapshot;
    std::function<void(const SnapshotJob&, std::shared_ptr<storage::Engine>, const raft::SnapshotMeta&)> save_snapshot;
    /// The state that an installed snapshot has replaced: closing a large one takes time.
    std::function<void(std::unique_ptr<StateMachine>)> retire_state = [](auto) {};
    std::function<void(const StateMachine&)> members_changed;  ///< as applied; also at a member's registration
    std::function<void(const std::string& why)> removed;       ///< this member is out for good: it must stop. Told once
    std::function<void(const Status&)> diverged;  ///< our state is not the cluster's: like fatal, and never again with this data directory
    std::function<void(const Status&)> fatal;  ///< does not return control to normal work
    /// In the middle of a turn: what has come for this node goes to its mailbox, what was sent goes out. Null where other threads
    /// do that.
    std::function<void()> serve = nullptr;
    const LogStats* log_stats = nullptr;         ///< for the view; may be null
    const TransportStats* peer_stats = nullptr;  ///< likewise
  };
  /// `time` must outlive the loop.
  NodeLoop(NodeSettings settings, raft::RestoredState restored, std::unique_ptr<StateMachine> machine, Ports ports, const Clock& time);

  void run();  ///< turns, until Shutdown has been carried out
  /// One turn: takes what waits, steps the core, carries out what follows. A simulator calls it when something was
  /// posted and whenever next_tick() is due.
  void turn() { turn(mailbox_.try_take()); }
  /// When the next turn is due without an event: for a tick, or for long work.
  [[nodiscard]] Instant next_tick() const;
  [[nodiscard]] bool has_slices() const { return requests_.v3().has_slices(); }
  [[nodiscard]] bool wants_turn() const { return busy_ || !mailbox_.is_empty() || next_tick() <= time_.monotonic(); }
  /// Of clients, since the start.
  [[nodiscard]] uint64_t requests_taken() const { return requests_taken_; }
  /// Of these, the patient ones (RallyCall::patient).
  [[nodiscard]] uint64_t patient_taken() const { return patient_taken_; }
  /// Of these, other calls of rallypoint.v1.
  [[nodiscard]] uint64_t rally_taken() const { return rally_taken_; }
  /// How long the caller of turn() may sleep, up to `rest`, if nobody, client or member, has asked for anything for `quiet`.
  [[nodiscard]] Duration may_rest(Duration quiet, Duration rest) const;
  [[nodiscard]] bool is_done() const { return shutting_down_ && (!is_leader() || shutdown_until_ < now_); }
  [[nodiscard]] Mailbox<NodeEvent>& mailbox() { return mailbox_; }
  /// For a simulator, between turns: what is applied here.
  [[nodiscard]] const StateMachine& machine() const { return *machine_; }
  [[nodiscard]] NodeId id() const { return settings_.raft.id; }
  [[nodiscard]] const StateSettings& state_settings() const { return settings_.state; }  ///< of any thread: they never change
  /// A picture of a few milliseconds ago; from any thread.
  [[nodiscard]] ClusterView view() const;

 private:
  void turn(std::vector<NodeEvent> events);
  void handle(NodeEvent& event);
  void take(std::vector<raft::Message>& messages);
  void serve_peers();                     ///< in the middle of long work: what the other members wait for, and no more
  void make_up_for(Duration turn);    ///< that took so long
  void run_slices();                  ///< of long reads and of history for watchers, as far as the pacer allows
  void drain();                       ///< effects of the core, until there are none
  void carry_out(raft::Output& output);
  void apply_committed();
  void make_snapshot();               ///< for a follower
  /// The log begins behind a snapshot whose state is still being loaded. Until then this member votes and takes entries, and applies
  /// none.
  [[nodiscard]] bool is_loading() const { return machine_->applied().index < core_.first_index() - 1; }
  void propose();                     ///< what clients and peers asked for, to the leader
  void retry_proposals();             ///< those that the log lacks
  void tend_members();                ///< changes of the membership: asks, answers
  void lead_change(const pb::MemberChange& change);
  void members_applied();
  void was_removed(const std::string& why);
  void compact_old_revisions();       ///< as the options ask
  void compare_states();              ///< the members' digests
  void ask_about_leases();            ///< clients' questions that only the leader can answer
  void report_agents();               ///< of runs, whose calls are held here, to the leader
  void move_leader(const V3MoveLeader& request);
  void defragment(const V3Defragment& request);
  void look_behind(Instant now);      ///< whether this member applies what the others commit
  void lead_or_follow();              ///< leases run out only under a leader that has applied an entry of its own term
  void tell_time();                   ///< in an entry, if one is due
  [[nodiscard]] Instant newest_stamp() const;  ///< the cluster's time as this log tells it
  void propose_time(Bytes entry);
  void tick(Instant now, Ticks ticks);
  void plan_tick();
  [[nodiscard]] bool is_errand(const raft::Message& message);
  void compact();
  void install(SnapshotInstalled& installed);
  void soft_state_changed(const raft::SoftState& state);
  void publish_view(bool now);
  [[nodiscard]] StoreView store_view() const;
  [[nodiscard]] bool is_bound_to_us(const raft::Membership& membership) const;
  [[nodiscard]] bool is_leader() const { return soft_.role == raft::Role::kLeader; }
  [[nodiscard]] RaftPosition position() const { return {machine_->applied().index, soft_.term}; }
  [[nodiscard]] v2::Clock clock() const { return {clock_.now(now_), time_.wall_unix_ns()}; }
  void fail_if(const Status& status) {
    if (!status.is_ok()) ports_.fatal(status);
  }

  NodeSettings settings_;
  Ports ports_;
  const Clock& time_;
  std::unique_ptr<StateMachine> machine_;
  ClusterClock clock_;
  raft::Core core_;
  raft::SoftState soft_;
  Requests requests_;
  LoggedCommands logged_;
  SlicePacer pacer_;
  MembershipCoordinator members_;
  DigestChecker digests_;
  bool differed_ = false;             ///< digests_.difference() has been logged
  AutoCompactor auto_compactor_;
  bool removed_ = false;
  Mailbox<NodeEvent> mailbox_;
  std::deque<NodeEvent> events_;        ///< taken from the mailbox, to be handled
  raft::Output put_off_;                ///< what serve_peers() did not carry out
  std::function<void()> duties_ = [this] { serve_peers(); };
  Instant yielded_;
  Ticks yield_ticks_ = 0;              ///< since ticked_, that the core has had already
  std::vector<raft::Entry> committed_;  ///< to be applied when the core has nothing more to send
  std::vector<raft::Message> news_;     ///< of commits alone, for followers: the clients that wait for these are answered first
  std::vector<Bytes> forwarded_;      ///< commands of other nodes, for this drain's entry
  Instant now_;                       ///< monotonic, as of this turn of the loop
  Instant next_tick_;
  Instant ticked_;                    ///< when the last tick was
  bool calm_ = false;                 ///< nothing waits but for news, and a leader is known
  Instant asked_;                     ///< when a client or another member last wanted something, polls aside
  uint64_t read_round_ = 0;           ///< the leader's last one that was heard of
  Ticks planned_ticks_ = 1;           ///< that the next one may stand for
  bool compacting_ = false;           ///< rows of old revisions are being deleted
  Instant registered_at_;             ///< when the registration was last proposed
  Term leading_since_;                ///< term whose first entry this leader has applied; deadlines run only then
  Index time_told_at_;                ///< last index when tell_time() proposed an entry
  std::optional<Instant> marked_;     ///< when this leader last proposed a mark, in cluster time
  Index compacted_;
  Index cut_to_;                      ///< the log must be cut at least so far, however short it is
  std::deque<std::pair<uint64_t, size_t>> log_sizes_;  ///< index and bytes of the entries in memory, as far as they are applied
  uint64_t log_bytes_ = 0;
  bool flush_started_ = false;
  std::optional<Instant> behind_since_;  ///< something committed has not been applied here since then, and nothing else was
  Instant snapshot_again_;            ///< when to try again to make one for a follower; 0 = none has failed
  std::vector<std::pair<Call, Instant>> moves_;  ///< clients that wait for the transfer of leadership
  bool busy_ = false;                 ///< there is more to do than waiting for events
  bool shutting_down_ = false;
  Instant shutdown_until_;
  uint64_t ticks_ = 0;
  Instant leader_seen_;               ///< when a leader was known last
  uint64_t requests_taken_ = 0;
  uint64_t patient_taken_ = 0;
  uint64_t rally_taken_ = 0;

  mutable std::mutex view_mutex_;
  ClusterView view_;
  Instant view_at_;
  std::atomic<int64_t> moved_us_{0};  ///< of yielded_, for other threads
  uint64_t leader_changes_ = 0;
  uint64_t slow_applies_ = 0, late_heartbeats_ = 0;
  Histogram::Picture commits_;          ///< of changes to the engine
  int64_t start_unix_ns_ = 0;
  int64_t leader_start_unix_ns_ = 0;
  uint64_t appends_received_ = 0, appends_sent_ = 0;
  FollowerStats followers_;
};

}  // namespace rallypoint::server
