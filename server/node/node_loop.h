// NodeLoop: the event loop of a member. Its thread owns the Raft core, the state machine and the calls of
// this member's clients. It works in turns: each takes all events from the mailbox and handles them as one
// batch. This class routes events and the core's output, and orders the steps of a turn. Its parts do the
// work:
//
//   clients --> Requests --> Proposer --> raft::Core --> Applier --> Requests --> clients
//                                            |    ^
//                              NodeCallbacks v    | NodeEvent
//                              log loop, transport, snapshotter
//
// The core and the state machine share a thread, because on few cores a hand-over for each batch costs more
// than it gains. Any thread may call mailbox(), view(), report(), is_catching_up(), service_state(),
// published_policy(), monitor(), id() and state_settings().
#pragma once

#include <atomic>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <vector>

#include "server/common/threads/mailbox.h"
#include "server/common/threads/slice_pacer.h"
#include "server/node/applier.h"
#include "server/node/disk_guard.h"
#include "server/node/load_meter.h"
#include "server/node/log_compactor.h"
#include "server/node/maintenance.h"
#include "server/node/peer_messages.h"
#include "server/node/proposer.h"
#include "server/node/replica.h"
#include "server/node/snapshot_retry.h"
#include "server/node/tick_planner.h"
#include "server/node/time_keeper.h"
#include "server/node/view_publisher.h"

namespace rallypoint::server {

class NodeLoop {
 public:
  using Callbacks = NodeCallbacks;

  /// `time` must outlive the loop.
  NodeLoop(const NodeSettings& settings, raft::RestoredState restored, std::unique_ptr<StateMachine> machine,
           Callbacks callbacks, const Clock& time);

  /// Runs one turn. LocalMember calls this whenever wants_turn().
  void turn() { turn(mailbox_.try_take()); }
  [[nodiscard]] bool wants_turn() const {
    return busy_ || !mailbox_.is_empty() || next_tick() <= replica_.time.monotonic();
  }
  /// When the next turn is due if no event arrives: for a tick, held commands or a slice of long work.
  [[nodiscard]] Instant next_tick() const;
  [[nodiscard]] bool has_slices() const { return requests_.v3().has_slices(); }
  /// True once a Shutdown event has been carried out.
  [[nodiscard]] bool is_done() const {
    return shutdown_deadline_ && (!replica_.is_leader() || *shutdown_deadline_ < replica_.now);
  }

  LoadMeter::Counts take_request_counts() { return load_.take_counts(); }
  /// The time until the next turn, if the member is idle and has had no demand for `quiet`. Otherwise zero.
  [[nodiscard]] Duration idle_time_left(Duration quiet) const;

  [[nodiscard]] Mailbox<NodeEvent>& mailbox() { return mailbox_; }
  /// How many batches of requests it has handled. Any thread may ask.
  [[nodiscard]] uint64_t batches_taken() const { return batches_taken_; }
  /// The state of this member at the end of a recent turn.
  [[nodiscard]] ClusterView view() const { return view_.view(); }
  /// The same as other members need it.
  [[nodiscard]] pb::ClusterAnswer report() const { return view_.report(); }
  [[nodiscard]] bool is_catching_up() const { return view_.is_catching_up(); }
  [[nodiscard]] ServiceState service_state() const { return view_.service_state(); }
  [[nodiscard]] const PublishedPolicy& published_policy() const { return requests_.published_policy(); }
  [[nodiscard]] const ServiceMonitor& monitor() const { return monitor_; }
  [[nodiscard]] NodeId id() const { return replica_.id(); }
  [[nodiscard]] const StateSettings& state_settings() const { return replica_.settings.state; }
  /// The reference is valid until the next turn.
  [[nodiscard]] const StateMachine& machine() const { return *replica_.machine; }
  [[nodiscard]] const raft::Core& core() const { return replica_.core; }

 private:
  // The steps of a turn.
  void turn(std::vector<NodeEvent> events);
  void replay(std::vector<NodeEvent> early_events);
  void handle_events(std::vector<NodeEvent> events);
  void tick(Instant last_active);
  void tick_snapshots(const TickPlanner::Elapsed& elapsed);
  void set_wanted_size(unsigned size);
  void keep_size();
  void replicate();
  void serve_reads();
  void update_freshness();
  void send_replies();
  void run_slices();
  void start_read_tasks();
  void store_commit();
  void take_sample();
  void plan_next_turn();
  void step_service(CallService::Step step) { requests_.service().step(step, replica_.context()); }

  // Long turns (raft/base/yield.h).
  void on_yield();
  void serve_serializable_ranges(Instant now);
  void handle_raft_events_only(std::deque<NodeEvent>& events);
  void extend_deadlines(Duration blocked);

  // One handler for each kind of NodeEvent.
  void handle(std::vector<Request>& batch);
  void handle(std::vector<raft::Message>& messages);
  void handle(PeerApp& message) { peers_.receive(message); }
  void handle(PeerLost& lost);
  void handle(PeerRemovedUs& removal);
  void handle(raft::Persisted& persisted) { replica_.core.step(persisted); }
  void handle(raft::SnapshotReady& ready) { replica_.core.step(std::move(ready)); }
  void handle(raft::SnapshotBytes& bytes) { replica_.core.step(std::move(bytes)); }
  void handle(raft::LogEntries& entries) { replica_.core.step(std::move(entries)); }
  void handle(SnapshotInstalled& snapshot);
  void handle(SnapshotPart& part);
  void handle(SnapshotFailed& failure);
  void handle(StateChecked& checked) { maintenance_.on_state_checked(checked.status); }
  void handle(Defragmented& defragmented) { maintenance_.on_defragmented(defragmented.status); }
  void handle(JoinRequested& join);
  void handle(WantedSize& size) { set_wanted_size(size.members); }
  void handle(DiskMeasured& disk);
  void handle(StagedSnapshot& snapshot);
  void handle(ReadTask& task) {
    requests_.long_reads().on_task_done(std::move(task), {machine(), {}, replica_.position(), {}});
  }
  void handle(Shutdown&);
  /// Handles the requests about members. Returns false for any other.
  bool try_handle(const Request& request);

  // The output of the core.
  void process_output();
  void dispatch(raft::Output& output);
  void write_log(raft::Output& output);
  void send_messages(raft::Output& output);
  void on_soft_state(const raft::SoftState& state);
  void make_snapshot(uint32_t format);
  [[nodiscard]] uint64_t dump_bytes_min() const { return machine().v3().keyspace().live_bytes(); }

  [[nodiscard]] v2::Clock ttl_clock() const {
    return {time_keeper_.cluster_time(replica_.now), replica_.time.wall_unix_ns()};
  }

  TimeKeeper time_keeper_;  ///< first, because it reads the restored log before the core takes it
  Replica replica_;
  Requests requests_;
  MembershipCoordinator membership_;
  MemberConditions conditions_{id(), replica_.settings.election_timeout()};
  DigestChecker digests_;
  LogCompactor log_compactor_;
  ViewPublisher view_;
  WriteAdmission admission_{replica_, requests_.proposals(), conditions_};
  Proposer proposer_;
  Applier applier_;
  PeerMessages peers_;
  Maintenance maintenance_;
  DiskGuard disk_guard_{replica_,     requests_, conditions_, membership_.size_keeper(),
                        maintenance_, admission_};
  TickPlanner ticks_;
  SlicePacer pacer_;
  LoadMeter load_;
  SnapshotRetry snapshot_retry_;
  ServiceMonitor& monitor_ = requests_.service().monitor();

  Mailbox<NodeEvent> mailbox_;
  std::atomic<uint64_t> batches_taken_ = 0;
  std::deque<NodeEvent> events_;  ///< taken from the mailbox, not yet handled
  /// Events that arrive in a yield wait for the next turn, so that no TTL starts before its request.
  std::deque<NodeEvent> next_events_;
  raft::Output deferred_output_;               ///< what on_yield() took from the core and could not handle
  std::vector<raft::Message> commit_notices_;  ///< heartbeats that only announce a new commit index
  const std::function<void()> yield_handler_ = [this] { on_yield(); };
  bool busy_ = false;  ///< the last turn has left work for the next
  Instant active_at_;  ///< the start of the last turn or yield
  NodeId last_leader_;
  std::optional<Instant> shutdown_deadline_;
};

}  // namespace rallypoint::server
