#include "tests/sim/node/node.h"

#include "server/coordination/cluster_info.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/clients/lease_client.h"
#include "tests/sim/node/cluster_time.h"
#include "tests/sim/node/disk_faults.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/member_changes.h"
#include "tests/sim/node/network.h"

namespace rallypoint::node_sim {
namespace {

const std::string kDirectory = "data";
/// The file operations with which a new TableEngine stores a dump that fits into one table.
constexpr uint64_t kLoadOperations = 15;

/// Unwinds the member's code where the product would end its process.
struct ProcessEnds {
  Status why;
};

[[noreturn]] void end_process(const Status& why) { throw ProcessEnds{why}; }

}  // namespace

struct SimNode::Process {
  class Sink final : public server::ReplySink {
   public:
    Sink(SimNode& node, World& world) : node_(node), world_(world) {}
    void deliver(std::vector<server::Reply>&& replies) override {
      for (server::Reply& reply : replies) world_.port->reply(node_.index(), node_.life(), std::move(reply));
    }

   private:
    SimNode& node_;
    World& world_;
  };

  Process(SimNode& node, World& world) : sink(node, world) {}
  Sink sink;
  std::unique_ptr<server::LocalMember> member;
  std::list<std::function<void()>> reads;
  std::vector<std::function<void()>> engine_jobs;  ///< those of server::EngineWorker
  Status lack_of_room;
  raft::WriteNumber last_write;
  pb::ClusterInfo cluster;  ///< as applied
  bool has_chunk = false;   ///< a part of a snapshot waits for the log loop
  bool has_last_chunk = false;
  bool has_dump = false;  ///< as the last snapshot that it has received
};

SimNode::SimNode(World& world, size_t index)
    : world_(world),
      index_(index),
      id_(index + 1),
      is_member_(index < world.profile.nodes - world.profile.spares),
      first_membership_(founders(world.profile.nodes - world.profile.spares)),
      disk_(std::make_unique<Disk>(world.random.next(), world.profile.disk_bytes)) {
  directory_ = DirectoryId(world.random.next() | 1);
  const int64_t ppm = world.profile.drift_ppm;
  drift_ppm_ = static_cast<int64_t>(world.random.below(static_cast<uint64_t>(2 * ppm + 1))) - ppm;
  clock_offset_ = Duration::millis(static_cast<int64_t>(world.random.between(1000, 100'000'000)));
}

SimNode::~SimNode() = default;

Instant SimNode::LocalClock::monotonic() const {
  const int64_t us = node_.world_.now().us;
  return {node_.clock_offset_.us + us + us * node_.drift_ppm_ / 1'000'000};
}

int64_t SimNode::LocalClock::wall_unix_ns() const {
  return 1'700'000'000'000'000'000 + (node_.world_.now() + node_.wall_clock_error_).us * 1000;
}

server::ReplySink& SimNode::sink() const { return process_->sink; }
const server::StateMachine& SimNode::machine() const { return process_->member->loop().machine(); }
server::ClusterView SimNode::view() const { return process_->member->loop().view(); }
TableEngine& SimNode::engine() const { return static_cast<TableEngine&>(*machine().engine()); }

template <class Callable>
void SimNode::later(Duration delay, Callable action) {
  world_.scheduler.after(delay, [this, life = life_, action = std::move(action)] {
    if (life == life_ && is_up()) action();
  });
}

template <class Callable>
bool SimNode::survives(DiskWork work, const Callable& code) {
  disk_->begin(work);
  try {
    code();
  } catch (const ProcessEnds& end) {
    return stop(work, end.why), false;
  }
  // The disk may have halted in an operation whose failure the member tolerates.
  if (disk_->files().halted() || !process_->lack_of_room.is_ok()) return stop(work, Status(process_->lack_of_room)), false;
  // No event tells of the writes that the node loop has synced itself.
  if (!process_->member->log().has_work()) durable_log_.persisted(process_->last_write);
  wake_workers();
  return true;
}

Result<server::Bootstrapped> SimNode::boot() {
  storage::MemoryFileSystem& files = disk_->files();
  const std::string wal = kDirectory + "/wal";
  if (!founded_) RALLY_RETURN_IF_ERROR(files.remove_all(kDirectory));  // as bootstrap() does without an identity file
  RALLY_RETURN_IF_ERROR(files.create_directories(wal));
  server::Bootstrapped booted;
  booted.identity = {kClusterId, id(), directory_, "n" + std::to_string(index_ + 1)};
  booted.fresh = !founded_;
  const storage::WalOptions options = log_settings(world_.profile);
  auto log = founded_ ? storage::Wal::open(files, wal, directory_, options) : storage::Wal::create(files, wal, directory_, options, first_membership_);
  if (!log.is_ok()) return log.status();
  if (log->torn_tail_repaired) world_.counters.add("torn logs repaired");
  RALLY_RETURN_IF_ERROR(server::open_state(files, kDirectory, std::move(*log), [this](const std::string& path) { return disk_->open_engine(path); },
                                           booted, state_settings(world_.profile)));
  founded_ = true;
  return booted;
}

void SimNode::start() {
  if (is_up() || !is_member_) return;
  ++life_;
  frozen_ = turn_due_ = log_due_ = snapshotter_due_ = engine_due_ = false;
  timer_at_ = {};
  disk_->begin(DiskWork::kRecovery);
  auto booted = boot();
  if (!booted.is_ok()) return stop(DiskWork::kRecovery, booted.status());
  durable_log_.recovered(id(), booted->wal->last_index());
  if (!std::exchange(had_power_, true)) world_.leases->time_is_lost();
  world_.trace.say(id(), "starts at applied ", booted->machine->applied().index, ", log to ", booted->wal->last_index());
  oldest_served_ = std::max(revision_at_wipe_, world_.history->revision_at(booted->restored.hard_state.commit));
  process_ = std::make_unique<Process>(*this, world_);
  server::NodeSettings settings = loop_settings(world_);
  settings.requests.v3.reads.has_workers = true;
  settings.requests.v3.watch.prefetch_bytes = 16 << 10;
  settings.data_dir = kDirectory;
  settings.client_urls = {"http://" + booted->identity.name + ":2379"};
  process_->member = std::make_unique<server::LocalMember>(
      std::move(settings), std::move(*booted),
      server::MemberEnvironment{clock_, disk_->files(), disk_->engine_kind(world_.profile.snapshot_kind), network(), executor(), reports()});
  on_members_changed(machine());
  seen_index_ = {};
  world_.history->started(index_);
  // The ports open before the first turn.
  wake(world_.between({}, Duration::millis(20)));
  measure_disk();
}

void SimNode::start_after(Duration delay) {
  world_.scheduler.after(delay, [this, life = life_] {
    if (life == life_) start();
  });
}

void SimNode::wait_for_room(bool has_failed_again) {
  server::remove_temporary_files(disk_->files(), kDirectory);
  world_.scheduler.after(world_.between(Duration::millis(5), world_.profile.restart_max), [this, has_failed_again, life = life_] {
    if (life != life_) return;
    const auto budget = storage::DiskBudget::of(disk_->files(), kDirectory);
    if (has_failed_again && budget.free_bytes < budget.floor_bytes() + unflushed_bytes_) return wait_for_room(true);
    start();
  });
}

void SimNode::on_writes(const std::vector<raft::Write>& writes) {
  for (const raft::Write& write : writes) {
    durable_log_.submitted(write);
    world_.cluster_time->written(write);
    if (!write.entries.empty() || write.chunk) received_at_ = world_.now();
    process_->has_chunk |= write.chunk.has_value();
    process_->has_last_chunk |= write.chunk && write.chunk->last;
    process_->last_write = write.number;
  }
}

void SimNode::on_event(const server::NodeEvent& event) {
  if (const auto* persisted = std::get_if<raft::Persisted>(&event)) {
    durable_log_.persisted(persisted->number);
  } else if (const auto* read = std::get_if<raft::LogEntries>(&event)) {
    if (!read->entries.empty()) world_.counters.add("entries read from the log on disk");
  } else if (std::holds_alternative<server::ReadTask>(event)) {
    world_.counters.add("answers joined by workers");
  } else if (const auto* staged = std::get_if<server::StagedSnapshot>(&event)) {
    process_->has_dump = staged->folder.empty();
    world_.trace.say(id(), "received a snapshot at ", staged->meta.index, ": ", staged->status);
    world_.counters.add(!staged->status.is_ok() ? "snapshots refused" : staged->folder.empty() ? "snapshots received as dumps" : "snapshots received as files");
  } else if (const auto* installed = std::get_if<server::SnapshotInstalled>(&event)) {
    world_.trace.say(id(), "installed a snapshot at ", installed->meta.index);
    world_.counters.add("snapshots installed");
  } else if (const auto* failed = std::get_if<server::SnapshotFailed>(&event)) {
    // Only faults of the disk are expected. DiskFaults judges any other reason.
    const bool is_io_error = failed->status.message().find("simulated") != std::string::npos;
    if (failed->status.code() != Code::kResourceExhausted && !is_io_error && !disk_->is_damaged()) end_process(failed->status);
    world_.counters.add("snapshots failed");
  }
  wake(world_.between({}, world_.profile.turn_max));
}

void SimNode::on_members_changed(const server::StateMachine& machine) {
  process_->cluster = server::cluster_info_of(machine.applied().membership);
  world_.members->applied(machine);
}

server::MemberNetwork SimNode::network() {
  return {
      .send = [this](std::vector<raft::Message>&& messages) {
        for (raft::Message& message : messages) send(std::move(message));
      },
      .send_app = [this](NodeId to, uint8_t type, Bytes payload) { send_app(to, type, std::move(payload)); },
      .members_changed = [this](const server::StateMachine& machine) { on_members_changed(machine); },
      .serve = [this] {
        if (!socket_.empty()) world_.counters.add("messages taken in the middle of work");
        read_socket();
      },
  };
}

server::MemberExecutor SimNode::executor() {
  return {
      .run_read = [this](std::function<void()> read, bool) {
        const auto at = process_->reads.insert(process_->reads.end(), std::move(read));
        later(world_.between({}, Duration::millis(5)), [this, at] { (*at)(), process_->reads.erase(at); });
      },
      .may_write_inline = [this](const std::vector<raft::Write>& writes) {
        on_writes(writes);
        return disk_stalled_until_ <= world_.now() && world_.random.chance(1, 2);
      },
      .on_event = [this](const server::NodeEvent& event) { on_event(event); },
      .defragment = [this](std::shared_ptr<storage::Engine> engine) {
        process_->engine_jobs.emplace_back([this, engine] { post(server::Defragmented{engine->defragment([] { return false; })}); });
      },
      .release_engine = [this](std::function<void()> then) { process_->engine_jobs.push_back(std::move(then)); },
  };
}

server::MemberReports SimNode::reports() {
  return {
      .removed = [this](const std::string&) {
        world_.members->check_removed(id());
        is_member_ = false;
        post(server::Shutdown{});
      },
      .diverged = [this](const Status& status) { NODE_REQUIRE(false, property::kDigest, "node", id(), "says", status); },
      .failed = [this](const Status& status) {
        if (!storage::is_lack_of_room(status)) end_process(status);
        process_->lack_of_room = status;
      },
  };
}

SimNode* SimNode::find_peer(NodeId id) const {
  for (const auto& node : *world_.nodes)
    if (node->id() == id) return node.get();
  return nullptr;
}

bool SimNode::accepts(uint64_t life, SimNode& sender, NodeId sender_id) {
  if (!is_up() || life != life_) return false;
  if (!server::was_removed(process_->cluster, sender_id)) return true;
  world_.network->send(index_, sender.index_, true, [this, &sender, sender_id] {
    if (!sender.is_up() || sender.id() != sender_id) return;
    world_.counters.add("members told of their removal");
    sender.post(server::PeerRemovedUs{id()});
  });
  return false;
}

void SimNode::send(raft::Message&& message) {
  SimNode* const peer = find_peer(message.to);
  if (peer == nullptr) return;
  if (world_.on_send) world_.on_send(*this, message);
  const bool urgent = raft::is_urgent(message);
  world_.network->send(index_, peer->index_, urgent, [this, peer, life = peer->life(), message = std::move(message)]() mutable {
    if (peer->accepts(life, *this, message.from)) peer->receive(std::move(message));
  });
}

void SimNode::receive(raft::Message&& message) {
  std::vector<raft::Message> messages;
  messages.push_back(std::move(message));
  if (socket_.empty() && !world_.random.chance(1, 4)) return post(std::move(messages));
  socket_.push_back(std::move(messages));
  if (socket_.size() == 1) later(world_.between(Duration::micros(10), Duration::millis(1)), [this] { read_socket(), wake({}); });
}

void SimNode::read_socket() {
  for (auto& messages : std::exchange(socket_, {})) process_->member->loop().mailbox().post(std::move(messages));
}

void SimNode::send_app(NodeId to, uint8_t type, Bytes payload) {
  SimNode* const peer = find_peer(to);
  if (peer == nullptr) return;
  const bool urgent = server::is_urgent_app(type, payload.size());
  world_.network->send(index_, peer->index_, urgent, [this, peer, life = peer->life(), app = server::PeerApp{id(), type, std::move(payload)}]() mutable {
    if (peer->accepts(life, *this, app.from)) peer->post(std::move(app));
  });
}

void SimNode::stop(DiskWork work, const Status& why) {
  const bool halted = disk_->files().halted(), power = disk_->has_lost_power();
  world_.trace.say(id(), "stops: ", why);
  if (is_up()) unflushed_bytes_ = engine().unflushed_bytes();
  if (is_up()) kill(power);
  else crash_disk(power);
  world_.disk_faults->on_stopped(*this, work, why, halted, power);
}

void SimNode::crash_disk(bool power) {
  disk_->crash(power);
  if (!power) return;
  world_.counters.add("power losses of members");
  ++boots_;
  had_power_ = false;
}

void SimNode::lose_power() {
  if (!is_up()) return;
  disk_->halt(world_.random.between(1, 3), true);
  if (process_->member->log().has_work()) run_log();
  if (is_up()) run_snapshotter();
  if (is_up()) run_engine();
  kill(true);
}

void SimNode::kill(bool power) {
  if (!is_up()) return;
  world_.trace.say(id(), power ? "loses power" : "is killed");
  process_.reset();
  socket_.clear();
  crash_disk(power);
  ++life_;
  world_.port->node_gone(index_);
  world_.network->reconnect(index_);
  if (power) return;
  // The others dial again and are refused, so they know that the process is gone.
  for (size_t i = 0; i < world_.size(); ++i) {
    if (i == index_ || world_.random.chance(1, 4)) continue;
    SimNode& peer = world_.node(i);
    world_.scheduler.after(world_.between(Duration::millis(1), Duration::millis(30)), [this, &peer, life = peer.life()] {
      if (!is_up()) peer.receive_if(life, server::PeerLost{id()});
    });
  }
}

void SimNode::wipe() {
  kill(true);
  disk_ = std::make_unique<Disk>(world_.random.next(), world_.profile.disk_bytes);
  directory_ = DirectoryId(world_.random.next() | 1);
  durable_log_ = {};
  founded_ = false;
  wiped_ = true;
  revision_at_wipe_ = world_.history->floor();
  first_membership_.voters.clear();  // as one that joins: nobody votes, as far as it knows
}

void SimNode::join_as(NodeId id, Bytes context) {
  wipe();
  world_.trace.say(id_, "is replaced by ", id);
  id_ = id;
  is_member_ = true;
  first_membership_.context = std::move(context);
  start();
}

void SimNode::thaw() {
  if (!std::exchange(frozen_, false) || !is_up()) return;
  thawed_at_ = world_.now();
  wake({});
  wake_workers();
}

void SimNode::post(server::NodeEvent&& event) { process_->member->post(std::move(event)); }

void SimNode::wake(Duration delay) {
  if (std::exchange(turn_due_, true)) return;
  later(delay, [this] { turn_due_ = false, turn(); });
}

void SimNode::turn() {
  if (frozen_) return;
  server::NodeLoop& loop = process_->member->loop();
  if (!survives(DiskWork::kWrite, [&] { process_->member->turn(); })) return;
  after_turn();
  if (loop.is_done()) {
    world_.counters.add("members shut down");
    run_log();
    if (!is_up()) return;
    kill(false);
    return start_after(world_.between(Duration::millis(5), world_.profile.restart_max));
  }
  if (loop.wants_turn()) return wake(Duration::micros(20));
  if (loop.next_tick() == timer_at_) return;
  timer_at_ = loop.next_tick();
  const int64_t local_us = (timer_at_ - clock_.monotonic()).us;
  later(Duration::micros(local_us * 1'000'000 / (1'000'000 + drift_ppm_) + 2), [this, at = timer_at_] {
    if (at != timer_at_) return;
    timer_at_ = {};
    if (!turn_due_) turn();
  });
}

void SimNode::after_turn() {
  const Index applied = machine().applied().index;
  if (applied == seen_index_) return;
  seen_index_ = applied;
  const uint64_t digest = machine().running_digest();
  world_.history->applied(index_, machine(), digest);
  world_.leases->applied(index_, machine());
  world_.cluster_time->applied(machine());
  world_.trace.mix(index_, applied.value(), digest, world_.now().us);
}

void SimNode::wake_workers() {
  if (!log_due_ && process_->member->log().has_work()) {
    log_due_ = true;
    Duration time = world_.between(world_.profile.disk_min, world_.profile.disk_max);
    if (world_.now() < disk_stalled_until_ && !world_.calm) time = time + (disk_stalled_until_ - world_.now());
    later(time, [this] { log_due_ = false, run_log(); });
  }
  const auto delay = [this] { return world_.between(Duration::millis(1), Duration::millis(20)); };
  if (process_->member->snapshotter().has_work() && !std::exchange(snapshotter_due_, true))
    later(delay(), [this] { snapshotter_due_ = false, run_snapshotter(); });
  if ((engine().has_work() || !process_->engine_jobs.empty()) && !std::exchange(engine_due_, true))
    later(delay(), [this] { engine_due_ = false, run_engine(); });
}

void SimNode::run_log() {
  if (frozen_) return;
  const DiskWork work = std::exchange(process_->has_chunk, false) ? DiskWork::kReceiveSnapshot : DiskWork::kWrite;
  survives(work, [this] {
    if (!process_->member->log().run_ready()) return;
    // The rename and the sync that switch to the new state are too rare a target for the nemesis.
    if (std::exchange(process_->has_last_chunk, false) && world_.profile.mode == Mode::kMixed && !world_.calm && world_.random.chance(1, 3))
      disk_->plan({DiskFault::Kind::kKill, DiskWork::kMakeOrLoadSnapshot, world_.random.between(6, 7) + (process_->has_dump ? kLoadOperations : 0)});
    if (!world_.random.chance(1, 4)) return;
    if (auto more = process_->member->log().tidy_up(); !more.is_ok()) end_process(more.status());
  });
}

void SimNode::run_snapshotter() {
  if (frozen_ || !process_->member->snapshotter().has_work()) return;
  survives(DiskWork::kMakeOrLoadSnapshot, [this] { process_->member->snapshotter().run_ready(); });
}

void SimNode::run_engine() {
  if (frozen_) return;
  survives(DiskWork::kWrite, [this] {
    if (engine().has_work()) engine().work();
    for (const auto& job : std::exchange(process_->engine_jobs, {})) job();
  });
}

void SimNode::measure_disk() {
  if (!frozen_) process_->member->measure_disk();
  later(world_.profile.measure_period, [this] { measure_disk(); });
}

}  // namespace rallypoint::node_sim
