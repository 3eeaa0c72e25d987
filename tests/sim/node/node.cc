#include "tests/sim/node/node.h"

#include "server/coordination/cluster_info.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/clients/lease_client.h"
#include "tests/sim/node/network.h"

namespace rallypoint::node_sim {
namespace {

const std::string kDirectory = "data";

}  // namespace

raft::Membership founders(size_t nodes) {
  raft::Membership membership;
  pb::ClusterInfo info;
  for (uint64_t id = 1; id <= nodes; ++id) {
    raft::put_in(membership.voters, {NodeId(id), {}});
    auto* member = info.add_members();
    member->set_id(id);
    member->set_name("n" + std::to_string(id));
    member->add_peer_urls("http://n" + std::to_string(id) + ":2380");
  }
  membership.context = server::encode(info);
  return membership;
}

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
  std::unique_ptr<server::LogLoop> log;
  std::unique_ptr<server::Snapshotter> snapshotter;
  std::unique_ptr<server::NodeLoop> loop;
};

SimNode::SimNode(World& world, size_t index) : world_(world), index_(index), disk_(std::make_unique<Disk>(world.random.next())) {
  directory_ = DirectoryId(world.random.next() | 1);
  const int64_t ppm = world.profile.drift_ppm;
  drift_ppm_ = static_cast<int64_t>(world.random.below(static_cast<uint64_t>(2 * ppm + 1))) - ppm;
  clock_offset_ = Duration::millis(static_cast<int64_t>(world.random.between(1000, 100'000'000)));
}

SimNode::~SimNode() = default;

Instant SimNode::LocalClock::monotonic() const {
  const int64_t us = node_.world_.now().us;
  return {node_.clock_offset_.us + us + us / 1'000'000 * node_.drift_ppm_ + us % 1'000'000 * node_.drift_ppm_ / 1'000'000};
}

int64_t SimNode::LocalClock::wall_unix_ns() const {
  return 1'700'000'000'000'000'000 + monotonic().us * 1000;
}

server::ReplySink& SimNode::sink() const { return process_->sink; }
const server::StateMachine& SimNode::machine() const { return process_->loop->machine(); }
server::ClusterView SimNode::view() const { return process_->loop->view(); }

server::KeptAnswers::Settings SimNode::answers() const {
  server::KeptAnswers::Settings settings;
  settings.answers_max = world_.profile.answers_max;
  settings.first_sent_margin = Duration::seconds(10);  // no call waits for longer
  return settings;
}

Result<server::Bootstrapped> SimNode::boot() {
  storage::MemoryFileSystem& files = disk_->files();
  const std::string wal = kDirectory + "/wal";
  RALLY_RETURN_IF_ERROR(files.create_directories(wal));
  server::Bootstrapped booted;
  booted.identity = {kClusterId, id(), directory_, "n" + std::to_string(id().value())};
  booted.fresh = !founded_;
  storage::WalOptions options;
  options.segment_bytes = options.hasty_segment_bytes = 16 << 10;
  options.prepare_step_bytes = 4 << 10;
  raft::Membership membership = founders(world_.profile.nodes);
  if (wiped_) membership.voters.clear();  // as one that joins: nobody votes, as far as it knows
  auto log = founded_ ? storage::Wal::open(files, wal, directory_, options)
                      : storage::Wal::create(files, wal, directory_, options, std::move(membership));
  if (!log.is_ok()) return log.status();
  server::StateSettings state;
  state.v3.answers = answers();
  RALLY_RETURN_IF_ERROR(server::open_state(files, kDirectory, std::move(*log),
                                           [this](const std::string& path) { return disk_->open_engine(path); }, booted, state));
  founded_ = true;
  return booted;
}

void SimNode::start() {
  if (is_up()) return;
  ++life_;
  frozen_ = dying_ = turn_due_ = log_due_ = snapshotter_due_ = false;
  timer_at_ = {};
  auto booted = boot();
  if (!booted.is_ok()) {
    NODE_REQUIRE(disk_->files().halted(), property::kStops, "node", id(), "start", booted.status());
    disk_->crash(true);
    world_.scheduler.after(Duration::millis(50), [this] { start(); });
    return;
  }
  if (!std::exchange(had_power_, true)) world_.leases->time_is_lost();
  world_.trace.say(id(), "starts at applied ", booted->machine->applied().index, ", log to ", booted->wal->last_index());
  process_ = std::make_unique<Process>(*this, world_);
  storage::MemoryFileSystem& files = disk_->files();
  const auto post_event = [this, life = life_](auto&& event) { receive_if(life, std::forward<decltype(event)>(event)); };
  server::LogLoop::Callbacks log;
  log.persisted = [post_event](raft::WriteNumber number) { post_event(raft::Persisted{number}); };
  log.received = [this](const raft::SnapshotMeta& meta) {
    world_.trace.say(id(), "received a snapshot at ", meta.index);
    process_->snapshotter->load(meta), wake_snapshotter();
  };
  log.fatal = [this](const Status& status) { died(status); };
  process_->log = std::make_unique<server::LogLoop>(files, std::move(booted->wal), booted->state_directory->snapshots(), std::move(log), clock_);
  server::Snapshotter::Callbacks snapshotter;
  snapshotter.ready = [post_event](raft::SnapshotReady ready) { post_event(std::move(ready)); };
  snapshotter.bytes = [post_event](raft::SnapshotBytes bytes) { post_event(std::move(bytes)); };
  snapshotter.part = [post_event](server::SnapshotPart part) { post_event(std::move(part)); };
  snapshotter.failed = snapshotter.fatal = [this](const Status& status) { died(status); };
  snapshotter.installed = [this, post_event](std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta) {
    world_.counters.add("snapshots installed");
    world_.trace.say(id(), "installed a snapshot at ", meta.index);
    auto machine = server::StateMachine::open(std::move(engine), meta.membership, process_->loop->state_settings());
    if (machine.is_ok()) post_event(server::SnapshotInstalled{std::move(*machine), meta});
    return machine.status();
  };
  snapshotter.open_engine = [this](const std::string& path) { return disk_->open_engine(path); };
  process_->snapshotter = std::make_unique<server::Snapshotter>(files, std::move(*booted->state_directory), std::move(snapshotter));
  const Profile& profile = world_.profile;
  server::NodeSettings settings;
  if (world_.now() < profile.upgraded_at) settings.state.newest = ClusterVersion::k1;
  settings.state.v3.answers = answers();
  settings.raft.id = id();
  settings.raft.directory = directory_;
  settings.raft.heartbeat_ticks = profile.heartbeat_ticks;
  settings.raft.election_ticks = profile.election_ticks;
  settings.raft.disk_stall_ticks = 3 * profile.election_ticks;
  settings.raft.snapshot_chunk_bytes = profile.snapshot_chunk_bytes;
  settings.raft.uncommitted_bytes_max = profile.uncommitted_bytes_max;
  settings.seed = world_.random.next();
  settings.yield_interval = {};  // each row read or deleted is long work
  settings.yield_steps = 1;
  settings.slices_per_turn_max = 1;  // so that writes come between slices
  settings.requests.v3.reads.at_once_keys_max = 2;
  settings.nonce = world_.random.next() | 1;
  settings.cluster_id = settings.state.cluster_id = settings.requests.v3.cluster_id = kClusterId;
  settings.compact_entries = profile.compact_entries;
  settings.keep_entries = profile.keep_entries;
  settings.digest_period = profile.digest_period;
  settings.name = booted->identity.name;
  settings.client_urls = {"http://" + settings.name + ":2379"};
  settings.requests.session = settings.nonce;
  settings.requests.v3.watch.fragment_bytes = profile.watch_fragment_bytes;
  settings.requests.v3.watch.progress_every = profile.progress_every;
  settings.requests.v3.watch.catch_up_bytes = profile.watch_fragment_bytes * 2;
  process_->loop = std::make_unique<server::NodeLoop>(std::move(settings), std::move(booted->restored), std::move(booted->machine), callbacks(), clock_);
  seen_index_ = {};
  world_.history->started(index_);
  wake({});
}

server::NodeLoop::Callbacks SimNode::callbacks() {
  return {
      .write =
          [this](std::vector<raft::Write>&& writes, bool may_wait) {
            if (may_wait && world_.random.chance(1, 2) && process_->log->write_now(writes)) return true;
            process_->log->submit(std::move(writes)), wake_log();
            return false;
          },
      .send = [this](std::vector<raft::Message>&& messages) {
        for (raft::Message& message : messages) send(std::move(message));
      },
      .send_app = [this](NodeId to, uint8_t type, Bytes payload) { send_app(to, type, std::move(payload)); },
      .make_snapshot = [this](auto engine, const raft::SnapshotMeta& meta) {
        process_->snapshotter->make(std::move(engine), meta), wake_snapshotter();
      },
      .read_snapshot = [this](const raft::SnapshotRead& read) { process_->snapshotter->read(read), wake_snapshotter(); },
      .save_snapshot = [this](const server::SnapshotJob& job, auto engine, const raft::SnapshotMeta& meta) {
        process_->snapshotter->serve(job, std::move(engine), meta), wake_snapshotter();
      },
      .retire_state = [this](std::unique_ptr<server::StateMachine> machine) { process_->snapshotter->retire(std::move(machine)), wake_snapshotter(); },
      .members_changed = [](const server::StateMachine&) {},
      .removed = [this](const std::string& why) { NODE_REQUIRE(false, property::kStops, "node", id(), "removed", why); },
      .diverged = [this](const Status& status) { NODE_REQUIRE(false, property::kDigest, "node", id(), "says", status); },
      .fatal = [this](const Status& status) { NODE_REQUIRE(false, property::kStops, "node", id(), "says", status); },
      .serve = [this] {
        if (!socket_.empty()) world_.counters.add("messages taken in the middle of work");
        read_socket();
      },
      .log_stats = nullptr,
  };
}

void SimNode::send(raft::Message message) {
  const size_t to = message.to.value() - 1;
  if (to >= world_.size()) return;
  SimNode& peer = world_.node(to);
  const bool urgent = raft::is_urgent(message);
  auto shared = std::make_shared<raft::Message>(std::move(message));
  world_.network->send(index_, to, urgent, [&peer, life = peer.life(), shared] {
    std::vector<raft::Message> messages;
    messages.push_back(std::move(*shared));
    peer.receive_messages(life, std::move(messages));
  });
}

void SimNode::receive_messages(uint64_t life, std::vector<raft::Message> messages) {
  if (!is_up() || life != life_) return;
  if (socket_.empty() && !world_.random.chance(1, 4)) return post(std::move(messages));
  socket_.push_back(std::move(messages));
  if (socket_.size() == 1) later(world_.between(Duration::micros(10), Duration::millis(1)), [this] { read_socket(), wake({}); });
}

void SimNode::read_socket() {
  for (auto& messages : std::exchange(socket_, {})) process_->loop->mailbox().post(std::move(messages));
}

void SimNode::send_app(NodeId to, uint8_t type, Bytes payload) {
  if (to.value() - 1 >= world_.size()) return;
  SimNode& peer = world_.node(to.value() - 1);
  world_.network->send(index_, to.value() - 1, false, [&peer, life = peer.life(), from = id(), type, payload] {
    peer.receive_if(life, server::PeerApp{from, type, payload});
  });
}

void SimNode::died(const Status& why) {
  NODE_REQUIRE(disk_->files().halted(), property::kStops, "node", id(), "says", why);
  if (std::exchange(dying_, true)) return;
  later({}, [this] {
    world_.counters.add("power lost in the middle of a write");
    kill(true);
    world_.scheduler.after(world_.between(Duration::millis(20), Duration::millis(1500)), [this] { start(); });
  });
}

void SimNode::kill(bool power) {
  if (!is_up()) return;
  world_.trace.say(id(), power ? "loses power" : "is killed");
  process_.reset();
  socket_.clear();
  disk_->crash(power);
  ++life_;
  if (power) ++boots_, had_power_ = false;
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
  disk_ = std::make_unique<Disk>(world_.random.next());
  directory_ = DirectoryId(world_.random.next() | 1);
  founded_ = false;
  wiped_ = true;
}

void SimNode::thaw() {
  if (!std::exchange(frozen_, false) || !is_up()) return;
  thawed_at_ = world_.now();
  wake({});
  wake_log();
  wake_snapshotter();
}

void SimNode::post(server::NodeEvent event) {
  process_->loop->mailbox().post(std::move(event));
  wake(world_.between({}, world_.profile.turn_max));
}

void SimNode::later(Duration delay, std::function<void()> action) {
  world_.scheduler.after(delay, [this, life = life_, action = std::move(action)] {
    if (life == life_ && is_up()) action();
  });
}

void SimNode::wake(Duration delay) {
  if (std::exchange(turn_due_, true)) return;
  later(delay, [this] { turn_due_ = false, turn(); });
}

void SimNode::turn() {
  if (frozen_ || dying_) return;
  server::NodeLoop& loop = *process_->loop;
  loop.turn();
  after_turn();
  if (loop.wants_turn()) return wake(Duration::micros(20));
  if (loop.next_tick() == timer_at_) return;
  timer_at_ = loop.next_tick();
  later(Duration::micros(std::max<int64_t>(1, (timer_at_ - clock_.monotonic()).us)), [this, at = timer_at_] {
    if (at != timer_at_) return;
    timer_at_ = {};
    wake({});
  });
}

void SimNode::after_turn() {
  const Index applied = machine().applied().index;
  if (applied == seen_index_) return;
  seen_index_ = applied;
  world_.history->applied(index_, machine());
  world_.leases->applied(index_, machine());
  world_.trace.mix(index_, applied.value(), machine().running_digest(), world_.now().us);
}

void SimNode::wake_log() {
  if (!process_->log->has_work() || std::exchange(log_due_, true)) return;
  Duration time = world_.between(world_.profile.disk_min, world_.profile.disk_max);
  if (world_.now() < disk_stalled_until_ && !world_.calm) time = time + (disk_stalled_until_ - world_.now());
  later(time, [this] { log_due_ = false, run_log(); });
}

void SimNode::run_log() {
  if (frozen_ || dying_) return;
  if (!process_->log->run_ready()) return;
  if (world_.random.chance(1, 4))
    if (auto more = process_->log->tidy_up(); !more.is_ok()) return died(more.status());
  wake_log();
}

void SimNode::wake_snapshotter() {
  if (!process_->snapshotter->has_work() || std::exchange(snapshotter_due_, true)) return;
  later(world_.between(Duration::millis(1), Duration::millis(20)), [this] { snapshotter_due_ = false, run_snapshotter(); });
}

void SimNode::run_snapshotter() {
  if (frozen_ || dying_) return;
  process_->snapshotter->run_ready();
  wake_snapshotter();
}

}  // namespace rallypoint::node_sim
