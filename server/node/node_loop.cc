#include "server/node/node_loop.h"

#include <chrono>

#include "raft/base/yield.h"
#include "server/coordination/cluster_info.h"
#include "server/obs/logging.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

constexpr uint8_t kForwardedCommands = 1;
constexpr uint8_t kLeaseQuestions = 2;
constexpr uint8_t kLeaseAnswers = 3;
constexpr uint8_t kMemberChange = 4;
constexpr uint8_t kMemberChangeAnswer = 5;
constexpr uint8_t kDigestReport = 6;
constexpr uint8_t kAgentReport = 7;
constexpr uint8_t kAgentReportAll = 8;  ///< the leader has missed something
/// Rows that one tick's slice of physical compaction may delete.
constexpr size_t kCompactRows = 1000;
/// What an entry in memory costs besides its payload, about.
constexpr size_t kEntryOverhead = 96;
/// Ticks that one stands for while nothing happens.
constexpr Ticks kCalmTicks = 10;
constexpr size_t kMarkBytesMax = 32;
constexpr Duration kRegisterAgain = Duration::millis(500);
/// After a dump for a follower has failed, as on a full disk.
constexpr Duration kSnapshotAgain = Duration::seconds(5);
/// Nothing was applied for so long though the others went on: the log's disk hangs, or a snapshot is on its way.
constexpr Duration kBehind = Duration::seconds(2);
/// As etcd's warning-apply-duration.
constexpr Duration kSlowApply = Duration::millis(100);
/// How long a leader that was asked to stop waits for its successor: an exit has 100 ms in all.
constexpr Duration kHandOver = Duration::millis(60);

/// Calls `take(part)` with as many commands at a time as one entry, or one frame to the leader, should hold.
template <class Take>
void in_parts(std::vector<Bytes>&& commands, const Take& take) {
  std::vector<Bytes> part;
  size_t bytes = 0;
  for (Bytes& command : commands) {
    bytes += command.size();
    part.push_back(std::move(command));
    if (bytes < kEntryBytesTarget) continue;
    take(part);
    part.clear();
    bytes = 0;
  }
  if (!part.empty()) take(part);
}

/// Goes on from the newest mark in the log, if this machine has made it and runs since.
ClusterClock clock_of(const NodeSettings& settings, const std::vector<raft::Entry>& log, Instant state, const Clock& time) {
  ClusterClock::Stamp newest{state, time.monotonic()}, marked = newest;
  pb::Command command;
  for (auto entry = log.rbegin(); entry != log.rend() && !command.has_time_mark(); ++entry) {
    if (entry->kind != raft::EntryKind::kCommand) continue;
    const auto decoded = decode_entry(entry->payload, settings.state.newest);
    if (!decoded.is_ok()) continue;  // whoever applies it says so
    newest.time = std::max(newest.time, decoded->time.cluster_time);
    if (decoded->commands.size() != 1 || decoded->commands[0].size() > kMarkBytesMax) continue;
    if (!command.ParseFromArray(decoded->commands[0].data(), static_cast<int>(decoded->commands[0].size()))) continue;
    if (command.time_mark().machine() == time.machine() && time.machine() != 0) marked = {decoded->time.cluster_time, {command.time_mark().monotonic_us()}};
  }
  return {Duration::micros(settings.tick.us * settings.raft.election_ticks), marked, newest};
}

}  // namespace

NodeLoop::NodeLoop(NodeSettings settings, raft::RestoredState restored, std::unique_ptr<StateMachine> machine, Ports ports,
                   const Clock& time)
    : settings_(std::move(settings)),
      ports_(std::move(ports)),
      time_(time),
      machine_(std::move(machine)),
      clock_(clock_of(settings_, restored.entries, machine_->cluster_time(), time)),
      core_(settings_.raft, settings_.seed, std::move(restored)),
      requests_(settings_.raft.id, settings_.requests),
      members_(settings_.raft.id),
      digests_(settings_.raft.id, settings_.digest_period, settings_.state.newest),
      auto_compactor_(settings_.auto_compaction),
      now_(time.monotonic()),
      next_tick_(now_),
      ticked_(now_),
      compacted_(core_.first_index().is_zero() ? Index() : core_.first_index() - 1),
      start_unix_ns_(time_.wall_unix_ns()) {
  machine_->set_guard(settings_.guard);
  leader_seen_ = now_;
  publish_view(true);
}

void NodeLoop::run() {
  while (!is_done())
    turn(busy_ ? mailbox_.try_take() : mailbox_.take_until(std::chrono::steady_clock::time_point(std::chrono::microseconds(next_tick().us))));
}

void NodeLoop::turn(std::vector<NodeEvent> events) {
  const YieldScope yield_scope(duties_, settings_.yield_steps);
  const Instant moved = std::exchange(yielded_, now_ = time_.monotonic());
  moved_us_.store(now_.us, std::memory_order_relaxed);
  if (clock_.leads()) clock_.lead(now_);
  std::move(events.begin(), events.end(), std::back_inserter(events_));
  while (!events_.empty()) {
    NodeEvent event = std::move(events_.front());
    events_.pop_front();
    handle(event);
  }
  if (next_tick_ <= now_) {
    // After a pause the missed ticks are not made up for: nobody was heard meanwhile either.
    const Ticks ticks = std::clamp<Ticks>((now_ - ticked_).us / settings_.tick.us, 1, std::exchange(planned_ticks_, 1));
    if (is_leader() && now_ - std::max(ticked_, moved) > Duration::micros(2 * settings_.tick.us * static_cast<int64_t>(settings_.raft.heartbeat_ticks))) ++late_heartbeats_;
    ticked_ = now_;
    tick(now_, ticks);
  }
  propose();
  drain();
  tend_members();
  ask_about_leases();
  report_agents();
  requests_.serve_reads(*machine_, now_, clock(), position());
  if (const uint64_t read = soft_.leader.is_zero() ? 0 : requests_.take_read(now_)) {
    core_.step(raft::Read{read});
    drain();
    requests_.serve_reads(*machine_, now_, clock(), position());
    // A write whose lost compare would win by now has become a proposal.
    propose();
    drain();
  }
  for (auto& [to, answers] : requests_.lease_coordinator().take_answers(position().applied)) ports_.send_app(to, kLeaseAnswers, std::move(answers));
  requests_.v3().answer_progress(*machine_, position());
  for (const SnapshotJob& job : requests_.v3().snapshots().take_jobs(position().applied)) ports_.save_snapshot(job, machine_->engine(), machine_->applied());
  requests_.flush();
  if (!news_.empty()) ports_.send(std::exchange(news_, {}));
  run_slices();
  busy_ = requests_.has_ready_reads() || !events_.empty() || !put_off_.empty();
  publish_view(false);
  plan_tick();
  if (yielded_ != now_) make_up_for(time_.monotonic() - now_);
}

/// A hundred wake-ups a second are most of what an idle member costs.
void NodeLoop::plan_tick() {
  const Ticks few = std::clamp<Ticks>(settings_.raft.heartbeat_ticks, 1, kCalmTicks);
  const Duration long_tick = Duration::micros(settings_.tick.us * few);
  calm_ = !soft_.leader.is_zero() && !busy_ && !compacting_ && !shutting_down_ && moves_.empty() && requests_.is_calm(ticked_ + long_tick);
  if (calm_) planned_ticks_ = few;
  next_tick_ = ticked_ + (calm_ ? long_tick : settings_.tick);
}

Duration NodeLoop::may_rest(Duration quiet, Duration rest) const {
  const Instant now = time_.monotonic();
  if (!calm_ || wants_turn() || now - asked_ < quiet) return {};
  return std::clamp(next_tick() - now, Duration(), rest);
}

/// Somebody waits for more than a sign of life.
bool NodeLoop::is_errand(const raft::Message& message) {
  if (const auto* beat = std::get_if<raft::Heartbeat>(&message.body)) return std::exchange(read_round_, beat->round) != beat->round;
  return !std::holds_alternative<raft::HeartbeatReply>(message.body);
}

void NodeLoop::tend_members() {
  if (!soft_.leader.is_zero()) {
    for (pb::MemberChange& change : members_.take_due(now_)) {
      if (is_leader()) lead_change(change);
      else ports_.send_app(soft_.leader, kMemberChange, Bytes(change.SerializeAsString()));
    }
  }
  for (auto& [to, answer] : members_.take_answers(now_)) ports_.send_app(to, kMemberChangeAnswer, std::move(answer));
  for (auto& [call, reply] : members_.requests().take_replies()) {
    reply.raft_index = position().applied.value();
    reply.raft_term = position().term.value();
    requests_.replies().add(call, std::move(reply));
  }
}

void NodeLoop::lead_change(const pb::MemberChange& change) {
  const bool settled = leading_since_ == soft_.term;
  if (auto event = members_.ask(change, core_, *machine_, settled)) {
    core_.step(std::move(*event));
    drain();
  }
}

void NodeLoop::members_applied() {
  const pb::ClusterInfo info = cluster_info_of(machine_->applied().membership);
  members_.requests().applied(info);
  ports_.members_changed(*machine_);
  publish_view(true);
  if (server::was_removed(info, settings_.raft.id)) was_removed("the membership says so");
}

void NodeLoop::was_removed(const std::string& why) {
  if (std::exchange(removed_, true)) return;
  members_.requests().removed_self();
  ports_.removed(why);
}

void NodeLoop::ask_about_leases() {
  if (is_leader()) return requests_.take_lease_questions_here(now_);
  if (soft_.leader.is_zero()) return;
  if (Bytes questions = requests_.take_lease_questions(now_); !questions.empty()) ports_.send_app(soft_.leader, kLeaseQuestions, std::move(questions));
}

void NodeLoop::report_agents() {
  if (soft_.leader.is_zero()) return;
  AgentLiveness& agents = requests_.agent_liveness();
  Bytes report = agents.take_report(now_);
  if (report.empty()) return;
  if (!is_leader()) return ports_.send_app(soft_.leader, kAgentReport, std::move(report));
  if (!agents.on_report(settings_.raft.id, report, machine_->rally().runs(), now_)) agents.report_all();
}

void NodeLoop::compare_states() {
  if (Bytes report = digests_.take_report(); !report.empty()) {
    if (is_leader()) digests_.on_report(settings_.raft.id, report);
    else ports_.send_app(soft_.leader, kDigestReport, std::move(report));
  }
  if (is_leader() && leading_since_ == soft_.term)
    if (Status same = digests_.tick(*machine_, requests_.proposals(), now_); !same.is_ok()) return ports_.diverged(same);
  if (!digests_.difference().empty() && !differed_) log_error(digests_.difference());
  differed_ = !digests_.difference().empty();
}

void NodeLoop::move_leader(const V3MoveLeader& request) {
  const NodeId target(request.target);
  if (!is_leader()) return requests_.replies().fail(request.call, Status::failed_precondition("etcdserver: not leader"), position());
  if (!raft::is_voter(core_.membership(), target))
    return requests_.replies().fail(request.call, Status::failed_precondition("etcdserver: bad leader transferee"), position());
  if (target == settings_.raft.id) {
    etcdserverpb::MoveLeaderResponse response;
    fill_header(*response.mutable_header(), {settings_.cluster_id, target.value(), soft_.term.value()}, machine_->v3().keyspace().revision());
    return requests_.replies().add(request.call, Bytes(response.SerializeAsString()));
  }
  moves_.emplace_back(request.call, requests_.v3().deadline(request.timeout, now_));
  core_.step(raft::TransferLeadership{target});
}

void NodeLoop::defragment(const V3Defragment& request) {
  fail_if(machine_->engine()->start_compaction());
  etcdserverpb::DefragmentResponse response;
  fill_header(*response.mutable_header(), {settings_.cluster_id, settings_.raft.id.value(), soft_.term.value()}, machine_->v3().keyspace().revision());
  requests_.replies().add(request.call, Bytes(response.SerializeAsString()));
}

void NodeLoop::look_behind(Instant now) {
  if (!behind_since_ && machine_->applied().index < core_.commit()) behind_since_ = now;
  if (behind_since_ && now - *behind_since_ >= kBehind) requests_.rally().fell_behind(now, position());
}

void NodeLoop::lead_or_follow() {
  AgentLiveness& agents = requests_.agent_liveness();
  const bool leads = is_leader() && leading_since_ == soft_.term;
  if (leads && !agents.is_promoted()) agents.promote(machine_->rally().runs(), now_);
  if (!leads && agents.is_promoted()) agents.demote();
  lease::Lessor& lessor = machine_->v3().lessor();
  const bool decides = leads && machine_->cluster_version() < ClusterVersion::k2;
  if (decides && !lessor.is_promoted()) lessor.promote(now_, Duration::micros(settings_.tick.us * settings_.raft.election_ticks));
  if (!decides && lessor.is_promoted()) lessor.demote();
}

void NodeLoop::handle(NodeEvent& event) {
  if (auto* batch = std::get_if<std::vector<Request>>(&event)) {
    const uint64_t polls = patient_taken_;
    requests_taken_ += batch->size();
    for (const Request& request : *batch)
      if (const auto* call = std::get_if<RallyCall>(&request); call != nullptr) ++(call->patient ? patient_taken_ : rally_taken_);
    if (patient_taken_ - polls != batch->size()) asked_ = now_;
    std::erase_if(*batch, [&](const Request& request) {
      if (auto* move = std::get_if<V3MoveLeader>(&request)) return move_leader(*move), true;
      if (auto* defragment = std::get_if<V3Defragment>(&request)) return this->defragment(*defragment), true;
      if (auto* change = std::get_if<ChangeMember>(&request)) return members_.requests().take(*change, now_), true;
      if (auto* call = std::get_if<RallyCall>(&request); call != nullptr && settings_.guard != nullptr &&
                                                         settings_.guard->refuses(static_cast<uint32_t>(call->kind), call->message.view())) {
        requests_.replies().fail(call->call, Status(Code::kInternal, "this request crashed the servers when it was applied, so it is refused; report it with the file 'crashes' of a data directory"), position());
        return true;
      }
      return false;
    });
    requests_.take(std::move(*batch), *machine_, now_, clock(), position());
  } else if (auto* messages = std::get_if<std::vector<raft::Message>>(&event)) {
    take(*messages);
  } else if (auto* app = std::get_if<PeerApp>(&event)) {
    if (app->type == kLeaseQuestions && is_leader()) return requests_.lease_coordinator().on_questions(app->from, app->payload);
    if (app->type == kLeaseAnswers) return requests_.lease_coordinator().on_answers(app->payload, *machine_, position());
    if (app->type == kAgentReport && is_leader()) {
      if (!requests_.agent_liveness().on_report(app->from, app->payload, machine_->rally().runs(), now_)) ports_.send_app(app->from, kAgentReportAll, {});
      return;
    }
    if (app->type == kAgentReportAll) return requests_.agent_liveness().report_all();
    if (app->type == kMemberChange && is_leader()) {
      if (auto change = MembershipCoordinator::decode(app->from, app->payload)) lead_change(*change);
      return;
    }
    if (app->type == kDigestReport && is_leader()) return digests_.on_report(app->from, app->payload);
    if (app->type == kMemberChangeAnswer) return members_.on_answer(app->payload, now_);
    if (app->type != kForwardedCommands || !is_leader()) return;  // the origin tries again with the next leader
    auto commands = decode_commands(app->payload);
    if (!commands.is_ok()) return log_warning("dropped forwarded commands", {{"from", app->from.value()}, {"error", commands.status()}});
    std::move(commands->begin(), commands->end(), std::back_inserter(forwarded_));
  } else if (auto* lost = std::get_if<PeerLost>(&event)) {
    log_info("a peer's process is gone", {{"peer", lost->peer.value()}, {"leader", lost->peer == soft_.leader}});
    requests_.agent_liveness().member_gone(lost->peer, machine_->rally().runs(), now_);
    planned_ticks_ = 1;  // the election's waits begin now
    core_.step(raft::LeaderGone{lost->peer, lost->heard_in.is_zero() ? soft_.term : lost->heard_in});
  } else if (auto* removed = std::get_if<PeerRemovedUs>(&event)) {
    was_removed("member " + std::to_string(removed->peer.value()) + " says so");
  } else if (auto* persisted = std::get_if<raft::Persisted>(&event)) {
    core_.step(*persisted);
  } else if (auto* installed = std::get_if<SnapshotInstalled>(&event)) {
    install(*installed);
  } else if (auto* ready = std::get_if<raft::SnapshotReady>(&event)) {
    core_.step(std::move(*ready));
  } else if (auto* bytes = std::get_if<raft::SnapshotBytes>(&event)) {
    core_.step(std::move(*bytes));
  } else if (auto* part = std::get_if<SnapshotPart>(&event)) {
    requests_.v3().snapshot_part(std::move(*part), *machine_, now_, position());
  } else if (auto* failed = std::get_if<SnapshotFailed>(&event)) {
    const bool is_alone = core_.membership().voters.size() <= 1;  // then nobody else has the state whole
    if (failed->status.code() == Code::kDataLoss && !is_alone) return ports_.fatal(failed->status);
    log_error("no snapshot could be made for a follower, will try again; free disk space if it is full", {{"error", failed->status}});
    snapshot_again_ = now_ + kSnapshotAgain;
  } else if (std::holds_alternative<Shutdown>(event)) {
    shutting_down_ = true;
    shutdown_until_ = now_ + kHandOver;
    const bool alone = core_.membership().voters.size() <= 1;
    if (is_leader() && !alone) core_.step(raft::TransferLeadership{NodeId()});
    else shutdown_until_ = now_ - Duration::micros(1);
  }
}

void NodeLoop::take(std::vector<raft::Message>& messages) {
  for (raft::Message& message : messages) {
    if (std::holds_alternative<raft::AppendRequest>(message.body)) ++appends_received_;
    if (is_leader()) followers_.received(message, now_);
    if (is_errand(message)) asked_ = now_;
    core_.step(raft::MessageReceived{std::move(message)});
  }
}

void NodeLoop::drain() {
  for (;;) {
    raft::Output output = put_off_.empty() ? core_.take_output() : std::exchange(put_off_, {});
    if (!output.empty()) carry_out(output);
    else if (committed_.empty() || is_loading()) return;
    else apply_committed();
  }
}

void NodeLoop::carry_out(raft::Output& output) {
  const raft::WriteNumber written = output.writes.empty() ? raft::WriteNumber() : output.writes.back().number;
  // A leader's followers wait for its messages, a follower's leader for its log.
  const bool may_wait = output.messages.empty() && (!is_leader() || core_.membership().voters.size() <= 1);
  // Who is sent a snapshot lacks more than it knows of.
  const bool lacks_entries = std::any_of(output.writes.begin(), output.writes.end(), [](const raft::Write& write) { return write.chunk.has_value(); });
  if (lacks_entries && !behind_since_) behind_since_ = now_;
  if (!output.writes.empty() && ports_.write(std::move(output.writes), may_wait)) core_.step(raft::Persisted{written});
  if (!output.messages.empty()) {
    for (const raft::Message& message : output.messages) {
      if (std::holds_alternative<raft::AppendRequest>(message.body)) ++appends_sent_;
      followers_.sent(message, now_);
    }
    const auto is_news = [&](const raft::Message& message) {
      const auto* beat = std::get_if<raft::Heartbeat>(&message.body);
      return beat != nullptr && beat->round == 0 && !output.committed.empty();
    };
    const auto news = std::stable_partition(output.messages.begin(), output.messages.end(), std::not_fn(is_news));
    std::move(news, output.messages.end(), std::back_inserter(news_));
    output.messages.erase(news, output.messages.end());
    if (!output.messages.empty()) ports_.send(std::move(output.messages));
  }
  if (output.soft_state) soft_state_changed(*output.soft_state);
  for (const raft::MembershipResult& result : output.membership_results) members_.decided(result);
  std::move(output.committed.begin(), output.committed.end(), std::back_inserter(committed_));
  for (const raft::ReadResult& read : output.reads) {
    if (read.status.is_ok()) requests_.read_confirmed(read.id, read.index);
    else requests_.read_failed(read.id);
  }
  for (const raft::TransferResult& result : output.transfer_results) {
    log_info("leadership transfer", {{"result", result.status}});
    if (result.status.is_ok()) continue;  // told when the new leader is known
    for (const auto& [call, deadline] : std::exchange(moves_, {})) requests_.replies().fail(call, result.status, position());
  }
  if (output.snapshot_wanted) make_snapshot();
  for (const raft::SnapshotRead& read : output.snapshot_reads) ports_.read_snapshot(read);
}

void NodeLoop::make_snapshot() {
  apply_committed();
  if (is_loading()) snapshot_again_ = now_ + kSnapshotAgain;
  else ports_.make_snapshot(machine_->engine(), machine_->applied());
}

void NodeLoop::apply_committed() {
  if (is_loading()) return;
  const std::vector<raft::Entry> committed = std::exchange(committed_, {});
  if (committed.empty()) return;
  Effects effects;
  const ClusterVersion version = machine_->cluster_version();
  const Instant began = time_.monotonic();
  for (const raft::Entry& entry : committed) {
    fail_if(machine_->apply(entry, effects));
    log_sizes_.emplace_back(entry.index.value(), entry.payload.size() + kEntryOverhead);
    log_bytes_ += log_sizes_.back().second;
  }
  const Instant applied = time_.monotonic();
  fail_if(machine_->write_batch());
  behind_since_.reset();
  // An older release can't read a state from before the version was lowered.
  if (machine_->cluster_version() < version) cut_to_ = std::max(cut_to_, machine_->applied().index);
  const Instant written = time_.monotonic();
  commits_.add(written - applied);
  if (written - began > kSlowApply) ++slow_applies_;
  clock_.stamped({machine_->cluster_time(), written}, machine_->applied().index == core_.last_index());
  core_.step(raft::Applied{machine_->applied().index});
  if (requests_.incarnation() == 0) {
    const uint64_t incarnation = machine_->sessions().incarnation_of(settings_.raft.id, settings_.nonce);
    if (incarnation != 0) {
      requests_.set_incarnation(incarnation);
      members_.requests().set_incarnation(incarnation);
      machine_->set_local(settings_.raft.id, incarnation);
    }
  }
  if (is_leader() && machine_->applied().term == soft_.term) leading_since_ = soft_.term;
  lead_or_follow();
  requests_.applied(effects, *machine_, now_, position());
  for (const Effects::DigestMark& mark : effects.digest_marks)
    if (Status same = digests_.applied(mark); !same.is_ok()) return ports_.diverged(same);
  if (effects.members_changed) members_applied();
  if (machine_->cluster_version() != version)
    log_info("the cluster version has changed", {{"cluster_version", static_cast<uint32_t>(machine_->cluster_version())}});
  for (const NodeId node : effects.outdated)
    log_error("a member runs an older release, which can't take part in this cluster any more: start it with the release of the other members",
              {{"member", node.value()}, {"cluster_version", static_cast<uint32_t>(machine_->cluster_version())}});
}

void NodeLoop::propose() {
  if (soft_.leader.is_zero()) return;
  // Each leader has to hear which version every member knows, until they have agreed on the newest.
  const bool to_state = machine_->cluster_version() < settings_.state.newest && !machine_->has_registered(settings_.raft.id, soft_.term);
  if ((requests_.incarnation() == 0 || to_state) && registered_at_ + kRegisterAgain < now_) {
    registered_at_ = now_;
    pb::Command command;
    command.set_node(settings_.raft.id.value());
    auto* registration = command.mutable_register_node();
    registration->set_nonce(settings_.nonce);
    registration->set_name(settings_.name);
    registration->set_cluster_version(static_cast<uint32_t>(settings_.state.newest));
    for (const std::string& url : settings_.client_urls) registration->add_client_urls(url);
    Bytes encoded(command.SerializeAsString());
    if (is_leader()) forwarded_.push_back(std::move(encoded));
    else ports_.send_app(soft_.leader, kForwardedCommands, encode_commands({encoded}));
  }
  std::vector<Bytes> commands = requests_.take_proposals(now_);
  if (!is_leader()) {
    forwarded_.clear();
    in_parts(std::move(commands), [&](const std::vector<Bytes>& part) { ports_.send_app(soft_.leader, kForwardedCommands, encode_commands(part)); });
    return;
  }
  logged_.remove_repeated(forwarded_, core_, *machine_);
  std::move(forwarded_.begin(), forwarded_.end(), std::back_inserter(commands));
  forwarded_.clear();
  tell_time();
  if (commands.empty()) return;
  raft::Propose proposal;
  const EntryTime time{clock_.now(now_), time_.wall_unix_ns()};
  in_parts(std::move(commands), [&](const std::vector<Bytes>& part) { proposal.batch.push_back({0, encode_entry(time, part)}); });
  // A rejection (no longer leader, too much under way) needs no answer: retry_proposals() finds that the log lacks them.
  core_.step(std::move(proposal));
}

void NodeLoop::retry_proposals() {
  const Index applied = machine_->applied().index;
  logged_.forget_applied(applied);
  requests_.proposals().retry(now_, settings_.requests.retry_after, [&](uint64_t sequence) {
    return logged_.contains({id().value(), requests_.incarnation(), sequence}, core_, applied);
  });
}

void NodeLoop::tick(Instant now, Ticks ticks) {
  ticks_ += ticks;
  const auto is_each = [&](uint64_t period) { return ticks_ / period != (ticks_ - ticks) / period; };
  const Ticks had = std::exchange(yield_ticks_, 0);
  for (Ticks i = had; i < ticks; ++i) core_.tick();
  requests_.expire(now, position());
  if (is_each(10)) requests_.tick(*machine_, now, position());
  if (is_each(10)) retry_proposals();
  if (is_each(10)) look_behind(now);
  if (!soft_.leader.is_zero()) leader_seen_ = now;
  else if (is_each(10)) requests_.rally().alone(leader_seen_, *machine_, now, position());
  members_.requests().tick(now);
  if (!soft_.leader.is_zero()) compare_states();
  compact_old_revisions();
  if (is_leader() && leading_since_ == soft_.term) {
    requests_.lease_coordinator().tick(*machine_, now, soft_.term);
    requests_.agent_liveness().tick(machine_->rally().runs(), requests_.proposals(), now, clock_.now(now), soft_.term);
    if (is_each(10)) requests_.v3().clear_quota_alarm(*machine_, now);
  }
  if (snapshot_again_.us != 0 && snapshot_again_ <= now) {
    snapshot_again_ = Instant();
    core_.step(raft::SnapshotReady{});  // of nothing: whoever still waits for one is asked for again
  }
  // A leader that is still loading its state serves no leases and none of its own clients. Whoever acked this term's first entry may
  // do better.
  if (is_each(100) && is_leader() && is_loading() && !committed_.empty() && committed_.back().term == soft_.term)
    core_.step(raft::TransferLeadership{NodeId()});
  const auto compacted = machine_->compact_slice(kCompactRows);
  fail_if(compacted.status());
  compacting_ = compacted.is_ok() && *compacted;
  std::erase_if(moves_, [&](const auto& move) {
    const bool done = !is_leader() && !soft_.leader.is_zero();
    if (done) {
      etcdserverpb::MoveLeaderResponse response;
      fill_header(*response.mutable_header(), {settings_.cluster_id, settings_.raft.id.value(), soft_.term.value()}, machine_->v3().keyspace().revision());
      requests_.replies().add(move.first, Bytes(response.SerializeAsString()));
    } else if (move.second < now) {
      requests_.replies().fail(move.first, Status::unavailable("etcdserver: request timed out"), position());
    }
    return done || move.second < now;
  });
  if (is_each(100)) compact();
}

void NodeLoop::install(SnapshotInstalled& installed) {
  if (installed.machine->applied().index != installed.meta.index)
    return ports_.fatal(Status::data_loss("the installed snapshot's state is at index " + std::to_string(installed.machine->applied().index.value()) +
                                          ", but it was sent as " + std::to_string(installed.meta.index.value())));
  // Committed before the snapshot came: the new state has them.
  for (std::vector<raft::Entry>* committed : {&committed_, &put_off_.committed})
    std::erase_if(*committed, [&](const raft::Entry& entry) { return entry.index <= installed.meta.index; });
  ports_.retire_state(std::exchange(machine_, std::move(installed.machine)));
  behind_since_.reset();
  machine_->set_local(settings_.raft.id, requests_.incarnation());
  machine_->set_guard(settings_.guard);
  compacted_ = std::max(compacted_, installed.meta.index);
  log_sizes_.clear();
  log_bytes_ = 0;
  clock_.stamped({machine_->cluster_time(), now_}, machine_->applied().index == core_.last_index());
  requests_.state_replaced(*machine_, now_, position());
  members_applied();
}

void NodeLoop::soft_state_changed(const raft::SoftState& state) {
  const bool new_leader = state.leader != soft_.leader || state.term != soft_.term;
  soft_ = state;
  if (!is_leader()) clock_.leave_office();
  set_log_term(state.term.value());
  lead_or_follow();
  if (state.role == raft::Role::kLeader || new_leader)
    log_info("role", {{"role", raft::role_name(state.role)}, {"leader", state.leader.value()}});
  if (new_leader && !state.leader.is_zero()) {
    ++leader_changes_;
    followers_.clear();
    leader_start_unix_ns_ = time_.wall_unix_ns();
    if (is_leader()) clock_.take_office(now_, newest_stamp());
    time_told_at_ = Index();
    marked_.reset();
    digests_.leader_changed();
    registered_at_ = Instant();
    requests_.propose_again();
    members_.requests().send_again();
    propose();
  }
  publish_view(true);
}

}  // namespace rallypoint::server
