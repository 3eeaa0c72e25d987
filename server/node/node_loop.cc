#include "server/node/node_loop.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "raft/base/yield.h"
#include "server/common/obs/logging.h"
#include "server/node/freshness_facts.h"
#include "server/node/work_timer.h"

namespace rallypoint::server {
namespace {

/// Periods in ticks of 10 ms.
constexpr uint64_t kTenthOfSecondTicks = 10;
constexpr uint64_t kSecondTicks = 100;
/// How long a leader that shuts down waits for a successor. The whole exit should take at most 100 ms.
constexpr Duration kShutdownTransferTimeout = Duration::millis(60);

/// Such a process has no identity, and is no founder.
bool is_outside(const Replica& replica) {
  return replica.core.membership().voters.empty() && replica.settings.cluster_id == 0;
}

}  // namespace

NodeLoop::NodeLoop(const NodeSettings& settings, raft::RestoredState restored,
                   std::unique_ptr<StateMachine> machine, Callbacks callbacks, const Clock& time)
    : time_keeper_(settings, restored.entries, machine->cluster_time(), time),
      replica_{.settings = settings,
               .callbacks = std::move(callbacks),
               .time = time,
               .machine = std::move(machine),
               .core = raft::Core(settings.raft, settings.seed, std::move(restored)),
               .now = time.monotonic()},
      requests_(id(), replica_.settings.requests, settings.election_timeout(),
                {&time, replica_.callbacks.send_app}),
      membership_(id(), settings.election_timeout()),
      digests_(id(), settings.digest_period, settings.state.newest),
      log_compactor_(replica_),
      view_(replica_, requests_, digests_, log_compactor_, membership_.size_keeper()),
      proposer_(replica_, requests_, time_keeper_, admission_),
      applier_(replica_, {requests_, membership_.requests(), digests_, time_keeper_, log_compactor_, view_}),
      peers_(replica_, requests_, proposer_, membership_, conditions_, digests_,
             [this] { process_output(); }),
      maintenance_(replica_, requests_, view_),
      ticks_(settings.tick, settings.raft.heartbeat_ticks, replica_.now),
      active_at_(replica_.now) {
  replica_.machine->set_guard(settings.guard);
  if (settings.has_size_file || settings.wanted_size != 0) set_wanted_size(settings.wanted_size);
  requests_.set_interceptor([this](const Request& request) { return try_handle(request); });
  requests_.checks().connect(disk_guard_, settings.guard);
  requests_.start(settings.raft, replica_.core, replica_.context());
  disk_guard_.on_measured(settings.disk);
  update_freshness();
  view_.publish();
}

Instant NodeLoop::next_tick() const {
  const Instant next = std::min(ticks_.next(), proposer_.held_until().value_or(ticks_.next()));
  return has_slices() ? std::min(next, pacer_.paused_until()) : next;
}

Duration NodeLoop::idle_time_left(Duration quiet) const {
  const Instant now = replica_.time.monotonic();
  if (!ticks_.is_idle() || wants_turn() || now - load_.last_demand() < quiet) return {};
  return std::max(next_tick() - now, Duration());
}

// ---- The steps of a turn

void NodeLoop::turn(std::vector<NodeEvent> events) {
  const YieldScope yield_scope(yield_handler_, replica_.settings.yield_steps);
  const Instant now = replica_.time.monotonic();
  const Instant last_active = std::exchange(active_at_, now);
  replica_.now = now;
  view_.set_active_at(now);
  time_keeper_.begin_turn(replica_);
  requests_.proposals().set_time(now);

  if (requests_.readiness().state() == Readiness::State::kReplaying) replay(std::exchange(events, {}));
  // 1. Events come before the tick, so that nothing times out whose heartbeat or answer has arrived.
  handle_events(std::move(events));
  requests_.take_waiting_messages({machine(), now, replica_.position()}, ttl_clock());
  if (ticks_.next() <= now) tick(last_active);
  // 2. All commands from step 1 share one log write. Disks and followers work on it during the later steps.
  step_service(CallService::Step::kBeforeProposals);
  replicate();
  // 3. These need the leader and the state as step 2 left them. Lease questions become reads of step 4.
  peers_.send_member_changes();
  peers_.send_lease_questions();
  peers_.send_relayed_renewals();
  step_service(CallService::Step::kAfterProposals);
  // 4. Reads wait for an index that step 2 may have applied. All new reads share one read index.
  serve_reads();
  update_freshness();
  // 5. The replies of all steps leave in one batch for each net loop.
  send_replies();
  // 6. Long reads and the long work for watchers come last, so that they delay no reply of this turn.
  run_slices();
  start_read_tasks();

  time_keeper_.observe_log(replica_);
  if (is_done()) store_commit();
  view_.publish_if_due();
  if (monitor_.is_due(now)) take_sample();
  plan_next_turn();
  const bool has_yielded = active_at_ != now;
  if (has_yielded) extend_deadlines(replica_.time.monotonic() - now);
}

/// Applies the log up to the stored commit index before the first request. Probes are answered in the yields.
void NodeLoop::replay(std::vector<NodeEvent> early_events) {
  std::move(early_events.begin(), early_events.end(), std::back_inserter(next_events_));
  process_output();
  view_.publish();
}

/// After a shutdown, the next process applies all that this one has served, also without a leader.
void NodeLoop::store_commit() {
  replica_.core.store_commit();
  process_output();
}

void NodeLoop::handle_events(std::vector<NodeEvent> events) {
  events_.swap(next_events_);
  std::move(events.begin(), events.end(), std::back_inserter(events_));
  while (!events_.empty()) {  // A handler may yield, which changes events_.
    NodeEvent event = std::move(events_.front());
    events_.pop_front();
    std::visit([this](auto& content) { this->handle(content); }, event);
  }
}

void NodeLoop::tick(Instant last_active) {
  const Instant now = replica_.now;
  StateMachine& machine = *replica_.machine;
  if (replica_.is_leader() && ticks_.is_heartbeat_late(now, last_active)) view_.count_late_heartbeat();
  const TickPlanner::Elapsed elapsed = ticks_.take(now);
  for (Ticks i = 0; i < elapsed.for_core; ++i) replica_.core.tick();
  if (last_leader_.is_zero()) peers_.elect_after_restart();
  applier_.write_changes();

  requests_.expire(now, replica_.position());
  if (elapsed.every(kTenthOfSecondTicks)) {
    requests_.tick(machine, now, replica_.position());
    proposer_.retry_lost();
  }
  membership_.requests().tick(now);
  peers_.exchange_digests();
  disk_guard_.tick();
  view_.set_disk_advice(disk_guard_.advice());
  peers_.send_condition();
  if (elapsed.every(kSecondTicks)) peers_.compare_sizes();
  maintenance_.propose_auto_compaction();
  if (replica_.is_established_leader()) {
    // Only at cluster version 1 does the lessor count time by itself.
    const Duration ordinary = replica_.settings.election_timeout();
    if (elapsed.every(kTenthOfSecondTicks) && time_keeper_.stall(now) > ordinary)
      machine.v3().lessor().put_off(time_keeper_.take_stall(now, ordinary));
    requests_.lease_coordinator().tick(machine, now, replica_.soft.term);
    step_service(CallService::Step::kLeaderTick);
    if (elapsed.every(kTenthOfSecondTicks) && !disk_guard_.stops_growth())
      requests_.v3().clear_quota_alarm(machine, now);
    if (elapsed.every(kTenthOfSecondTicks)) keep_size();
  }
  tick_snapshots(elapsed);
  maintenance_.delete_compacted_rows(disk_guard_.room_to_compact());
  maintenance_.answer_leader_moves();
  maintenance_.advance_defragmentation();
  maintenance_.check_state_if_due();
  if (elapsed.every(kSecondTicks)) log_compactor_.discard_soon(disk_guard_.find_entry_to_skip());
  if (elapsed.every(kSecondTicks)) log_compactor_.step(disk_guard_.is_exhausted());
  if (elapsed.every(kSecondTicks) && replica_.settings.timer != nullptr) replica_.settings.timer->tick(now);
  if (elapsed.every(kTenthOfSecondTicks)) log_compactor_.limit_memory();
}

void NodeLoop::tick_snapshots(const TickPlanner::Elapsed& elapsed) {
  applier_.retire_former_states();
  // After an empty result, the core asks again if a follower still needs a snapshot.
  if (!replica_.is_loading() && snapshot_retry_.take_due(replica_.now))
    replica_.core.step(raft::SnapshotReady{});
  // A leader that is loading a snapshot serves neither leases nor its own clients. Once an entry of its term
  // is committed, some follower is up to date and can take over.
  if (elapsed.every(kSecondTicks) && replica_.is_leader() && replica_.is_loading() &&
      applier_.has_queued_entry_of(replica_.soft.term))
    replica_.core.step(raft::TransferLeadership{NodeId()});
}

void NodeLoop::set_wanted_size(unsigned size) {
  conditions_.own().set_wanted_size(size);
  membership_.size_keeper().set_own_size(size);
}

void NodeLoop::keep_size() {
  SizeKeeper& keeper = membership_.size_keeper();
  const bool is_changing = replica_.core.membership() != replica_.machine->applied().membership;
  if (keeper.is_idle() || is_changing || shutdown_deadline_) return;
  const unsigned size = conditions_.size_of_majority(replica_.core.membership(), replica_.now);
  std::optional<SizeKeeper::Step> step = keeper.next_step(*replica_.machine, size, replica_.now);
  if (!step) return;
  log_info("the leader " + step->text);
  replica_.core.step(std::move(step->event));
}

void NodeLoop::replicate() {
  proposer_.propose();
  process_output();
}

void NodeLoop::serve_reads() {
  // The time of a long turn before the probe is no lag of it.
  requests_.probe_freshness(active_at_);
  requests_.serve_reads(*replica_.machine, replica_.now, ttl_clock(), replica_.position());
  const uint64_t read_id = replica_.has_leader() ? requests_.start_read_batch(replica_.now) : 0;
  if (read_id == 0) return;
  replica_.core.step(raft::Read{read_id});
  process_output();  // A single voter confirms the read index at once.
  requests_.serve_reads(*replica_.machine, replica_.now, ttl_clock(), replica_.position());
  // A write whose compare failed is checked like a read. If the compare holds now, it has become a proposal.
  replicate();
}

void NodeLoop::update_freshness() {
  const ServiceState before = requests_.freshness().state();
  requests_.update_freshness(freshness_facts(replica_, requests_, conditions_, disk_guard_), active_at_);
  conditions_.own().set_is_lagging(requests_.freshness().is_lagging());
  if (requests_.freshness().state() != before) view_.publish();
  step_service(CallService::Step::kAfterReads);
}

void NodeLoop::send_replies() {
  StateMachine& machine = *replica_.machine;
  peers_.send_lease_answers();
  step_service(CallService::Step::kBeforeReplies);
  requests_.v3().answer_progress(machine, replica_.position());
  for (SnapshotJob& job : requests_.v3().snapshots().take_jobs(replica_.applied())) {
    applier_.write_changes();
    job.bytes_min = dump_bytes_min();
    replica_.callbacks.save_snapshot(job, machine.engine(), machine.applied());
  }
  requests_.flush();
  peers_.send_renewal_answers();
  // The clients that wait for a commit hear of it before the followers do.
  if (!commit_notices_.empty()) replica_.callbacks.send(std::exchange(commit_notices_, {}));
}

void NodeLoop::run_slices() {
  pacer_.observe(replica_.applied().value() + requests_.small_reads(), replica_.now);
  if (!has_slices()) return;
  const Instant served = replica_.time.monotonic();
  if (served < pacer_.paused_until()) return;
  if (replica_.callbacks.serve) replica_.callbacks.serve();  // The replies of this turn leave first.
  applier_.write_changes();
  const Instant began = replica_.time.monotonic();
  const Instant until = began + pacer_.budget(began, served - replica_.now);
  Instant now = began;
  for (uint32_t i = 0; i < replica_.settings.slices_per_turn_max && now < until && has_slices(); ++i) {
    const Status status =
        requests_.v3().run_slice(*replica_.machine, replica_.now, ttl_clock(), replica_.position());
    if (!status.is_ok()) return replica_.callbacks.fatal(status);
    const Instant slice_began = std::exchange(now, replica_.time.monotonic());
    requests_.long_reads().on_slice_ended(slice_began, now);
  }
  if (!requests_.long_reads().limits().has_spare_cores) pacer_.ran(began, now);
  requests_.flush();
}

void NodeLoop::start_read_tasks() {
  for (ReadTask& task : requests_.long_reads().take_tasks())
    replica_.callbacks.run_read_task(std::move(task));
}

void NodeLoop::take_sample() {
  const bool is_current = replica_.has_leader() && !replica_.is_loading() && service_state().is_current();
  monitor_.sample(view_.view(), replica_.context(), is_current);
}

void NodeLoop::plan_next_turn() {
  busy_ = requests_.has_ready_reads() || requests_.has_waiting_messages() || !next_events_.empty() ||
          !deferred_output_.empty() ||
          (replica_.has_leader() && !proposer_.held_until() &&
           (requests_.wide_writes().is_due(replica_.now) || requests_.proposals().can_release()));
  const bool idle = replica_.has_leader() && !busy_ && !shutdown_deadline_ && maintenance_.is_idle() &&
                    requests_.is_calm(ticks_.next_if_idle());
  ticks_.plan(idle);
}

// ---- Events

void NodeLoop::handle(std::vector<Request>& batch) {
  for (const Request& request : batch) load_.count(request, replica_.now);
  view_.count_requests(batch);
  requests_.checks().set_outside(is_outside(replica_));
  requests_.take(std::move(batch), *replica_.machine, replica_.now, ttl_clock(), replica_.position());
  ++batches_taken_;
}

bool NodeLoop::try_handle(const Request& request) {
  if (const auto* move = std::get_if<V3MoveLeader>(&request)) {
    maintenance_.move_leader(*move);
  } else if (const auto* defragment = std::get_if<V3Defragment>(&request)) {
    maintenance_.defragment(*defragment);
  } else if (const auto* change = std::get_if<ChangeMember>(&request)) {
    if (change->kind == ChangeMember::Kind::kAdd && change->learner && !replica_.settings.adds_learners)
      requests_.replies().fail(change->call,
                               Status::failed_precondition("etcdserver: too many learner members in cluster"),
                               replica_.position());
    else
      membership_.requests().take(*change, replica_.now);
  } else {
    if (const auto* cancellation = std::get_if<CancelCall>(&request)) maintenance_.cancel(cancellation->call);
    return false;
  }
  return true;
}

void NodeLoop::handle(std::vector<raft::Message>& messages) {
  if (!messages.empty()) membership_.size_keeper().on_heard(messages.front().from, active_at_);
  for (raft::Message& message : messages) {
    view_.count_received(message);
    load_.count(message, replica_.now);
    if (disk_guard_.limits_entries_of(message) && !disk_guard_.take_entries(message)) continue;
    replica_.core.step(raft::MessageReceived{std::move(message)});
  }
}

void NodeLoop::handle(PeerLost& lost) {
  log_info("a peer's process is gone",
           {{"peer", id_text(lost.peer)}, {"leader", lost.peer == replica_.soft.leader}});
  requests_.service().member_gone(lost.peer, replica_.context());
  ticks_.discard_idle_ticks();  // The delays of an election start now.
  replica_.core.step(
      raft::LeaderGone{lost.peer, lost.heard_in.is_zero() ? replica_.soft.term : lost.heard_in});
}

void NodeLoop::handle(PeerRemovedUs& removal) {
  applier_.on_removed("member " + id_text(removal.peer) + " reported the removal");
}

void NodeLoop::handle(JoinRequested& join) {
  if (replica_.is_leader()) membership_.size_keeper().on_request(std::move(join.request), replica_.now);
}

void NodeLoop::handle(DiskMeasured& disk) {
  applier_.write_changes();
  disk_guard_.on_measured(disk.budget, disk.has_large_backup);
  log_compactor_.set_may_keep(disk.budget.room(storage::DiskUse::kDeferrable) != 0);
}

void NodeLoop::handle(StagedSnapshot& snapshot) {
  disk_guard_.on_snapshot_staged(snapshot);
  replica_.core.step(raft::SnapshotChecked{snapshot.reception, snapshot.status.is_ok()});
}

void NodeLoop::handle(SnapshotInstalled& snapshot) {
  std::erase_if(deferred_output_.committed,
                [&](const raft::Entry& entry) { return entry.index <= snapshot.meta.index; });
  applier_.install(snapshot);
  if (replica_.machine->is_unchecked()) maintenance_.request_urgent_state_check();
}

void NodeLoop::handle(SnapshotPart& part) {
  if (part.status.code() == Code::kDataLoss) maintenance_.request_state_check();
  requests_.v3().snapshot_part(std::move(part), *replica_.machine, replica_.now, replica_.position());
}

void NodeLoop::handle(SnapshotFailed& failure) {
  // A member with damaged data stops at once if another voter has a copy. The only voter first checks its
  // state, because the damage may be in the dump alone.
  if (failure.status.code() == Code::kDataLoss && !replica_.has_single_voter())
    return maintenance_.stop_for_damage(failure.status);
  if (failure.status.code() == Code::kDataLoss) maintenance_.request_state_check();
  log_error("no snapshot could be made for a follower, will try again; free disk space if it is full",
            {{"error", failure.status}});
  snapshot_retry_.failed(failure.status, replica_.now, replica_.settings.election_timeout());
}

void NodeLoop::handle(Shutdown&) {
  maintenance_.shut_down();
  const bool transfers = replica_.is_leader() && !replica_.has_single_voter();
  shutdown_deadline_ =
      transfers ? replica_.now + kShutdownTransferTimeout : replica_.now - Duration::micros(1);
  if (transfers) replica_.core.step(raft::TransferLeadership{NodeId()});
}

}  // namespace rallypoint::server
