#include "server/node/node.h"

#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>
#include <random>

#include "raft/base/descriptor_shares.h"
#include "server/coordination/cluster_info.h"
#include "server/startup/quarantine.h"
#include "server/startup/restore.h"
#include "server/state/state_check.h"

namespace rallypoint::server {
namespace {

/// Ticks are short so that a lost leader is replaced quickly; heartbeat and election are what the options say.
constexpr Duration kTick = Duration::millis(10);

uint64_t random_number() {
  std::random_device device;
  return static_cast<uint64_t>(device()) << 32 | device();
}

NodeSettings settings_from(const Options& options, const Identity& identity, ApplyGuard* guard) {
  NodeSettings settings;
  settings.guard = guard;
  settings.raft.id = identity.member;
  settings.raft.directory = identity.directory;
  settings.raft.heartbeat_ticks = std::max<Ticks>(1, options.heartbeat_interval_ms / 10);
  settings.raft.election_ticks = std::max<Ticks>(settings.raft.heartbeat_ticks + 1, options.election_timeout_ms / 10);
  settings.raft.leader_silence_ticks = options.leader_silence_ms / 10;
  settings.raft.disk_stall_ticks = 3 * settings.raft.election_ticks;
  settings.seed = random_number();
  settings.nonce = registration_nonce(identity.directory, random_number());
  settings.cluster_id = identity.cluster_id;
  settings.tick = kTick;
  settings.compact_entries = options.snapshot_count;
  settings.keep_entries = std::max<uint64_t>(1, options.snapshot_count / 2);
  settings.auto_compaction = options.auto_compaction;
  settings.name = identity.name;
  settings.state.cluster_id = identity.cluster_id;
  settings.requests.v3.cluster_id = identity.cluster_id;
  settings.requests.session = random_number() | 1;
  settings.requests.v3.timeout = Duration::millis(5000 + 2 * int64_t{options.election_timeout_ms});
  settings.requests.v3.quota_bytes = static_cast<int64_t>(options.quota_backend_bytes);
  settings.requests.v3.watch.fragment_bytes = options.max_request_bytes;
  settings.requests.v3.watch.progress_every = Duration::millis(static_cast<int64_t>(options.watch_progress_notify_ms));
  for (const Url& url : options.advertise_client_urls) settings.client_urls.push_back(url.to_string());
  return settings;
}

std::vector<PeerAddress> peers_of(const pb::ClusterInfo& info) {
  std::vector<PeerAddress> peers;
  for (const auto& member : info.members()) {
    PeerAddress peer{NodeId(member.id()), {}};
    for (const std::string& text : member.peer_urls())
      if (auto url = Url::parse(text); url.is_ok()) peer.endpoints.push_back(url->host_port());
    peers.push_back(std::move(peer));
  }
  return peers;
}

ClusterFacts facts_of(const StateMachine& machine, uint64_t cluster_id) {
  pb::ClusterAnswer answer;
  answer.set_cluster_id(cluster_id);
  answer.set_applied(machine.applied().index.value());
  *answer.mutable_info() = cluster_info_of(machine.applied().membership);
  ClusterFacts facts;
  facts.peers = peers_of(answer.info());
  for (uint64_t id : answer.info().removed()) facts.removed.emplace_back(id);
  facts.founding = machine.founding();
  facts.answer = Bytes(answer.SerializeAsString());
  return facts;
}

}  // namespace

Node::Node(const Options& options, storage::FileSystem& file_system, Bootstrapped bootstrapped, SharedLoop* shared, const MemberTls& tls)
    : options_(options),
      lock_(std::move(bootstrapped.lock)),
      cluster_id_(bootstrapped.identity.cluster_id),
      shared_(shared),
      is_restored_(bootstrapped.machine->founding() == founding_of_restored(bootstrapped.identity.directory)) {
  const Identity& identity = bootstrapped.identity;
  first_facts_ = facts_of(*bootstrapped.machine, cluster_id_);

  TransportOptions transport;
  transport.cluster_id = identity.cluster_id;
  transport.tls = tls;
  transport.self = identity.member;
  transport.directory = identity.directory;
  for (const Url& url : options.listen_peer_urls) transport.listen.push_back(url.host_port());
  if (rlimit files{}; getrlimit(RLIMIT_NOFILE, &files) == 0) transport.inbound_connections_max = share_descriptors(files.rlim_cur).inbound_peers;
  transport_ = std::make_unique<Transport>(std::move(transport), *this, shared_ ? &shared_->executor() : nullptr);

  auto guard = CrashGuard::open(file_system, options.data_dir);
  if (!guard.is_ok()) fatal(guard.status());
  crash_guard_ = std::move(*guard);
  progress_at_start_.set_logged_at_start(bootstrapped.wal->last_index().value());
  if (const auto& step = crash_guard_->last_crash()) progress_at_start_.set_last_crash(step->text());
  for (const auto& [step, command] : crash_guard_->left_out()) progress_at_start_.add_left_out(step.text());

  log_ = std::make_unique<LogLoop>(
      file_system, std::move(bootstrapped.wal), bootstrapped.state_directory->snapshots(),
      LogLoop::Callbacks{[this](raft::WriteNumber n) { loop_->mailbox().post(raft::Persisted{n}); },
                         [this](const raft::SnapshotMeta& meta) { snapshotter_->load(meta); }, fatal},
      clock_);
  snapshotter_ = std::make_unique<Snapshotter>(
      file_system, std::move(*bootstrapped.state_directory),
      Snapshotter::Callbacks{[this](raft::SnapshotReady ready) { loop_->mailbox().post(std::move(ready)); },
                             [this](raft::SnapshotBytes bytes) { loop_->mailbox().post(std::move(bytes)); },
                             [this](SnapshotPart part) { loop_->mailbox().post(std::move(part)); },
                             [this](const Status& status) { loop_->mailbox().post(SnapshotFailed{status}); },
                             [this](std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta) {
                               auto machine = StateMachine::open(std::move(engine), meta.membership, loop_->state_settings());
                               if (machine.is_ok()) loop_->mailbox().post(SnapshotInstalled{std::move(*machine), meta});
                               return machine.status();
                             },
                             fatal, storage::open_rocks_engine, checked_view});
  loop_ = std::make_unique<NodeLoop>(
      settings_from(options, identity, crash_guard_.get()), std::move(bootstrapped.restored), std::move(bootstrapped.machine),
      NodeLoop::Callbacks{
          .write =
              [this](std::vector<raft::Write>&& writes, bool may_wait) {
                if (shared_ != nullptr && may_wait && log_->write_now(writes)) return true;
                log_->submit(std::move(writes));
                return false;
              },
          .send = [this](std::vector<raft::Message>&& messages) { transport_->send(std::move(messages)); },
          .send_app = [this](NodeId to, uint8_t type, Bytes payload) { transport_->send_app(to, type, std::move(payload)); },
          .make_snapshot = [this](auto engine, const raft::SnapshotMeta& meta) { snapshotter_->make(std::move(engine), meta); },
          .read_snapshot = [this](const raft::SnapshotRead& read) { snapshotter_->read(read); },
          .save_snapshot = [this](const SnapshotJob& job, auto engine, const raft::SnapshotMeta& meta) { snapshotter_->serve(job, std::move(engine), meta); },
          .retire_state = [this](std::unique_ptr<StateMachine> machine) {
            // The snapshotter must hold the last reference, because it removes the directory after closing the state.
            auto retired = std::make_shared<std::shared_ptr<StateMachine>>(std::move(machine));
            engine_worker_->release_engine([this, retired] { snapshotter_->retire(std::move(*retired)); });
          },
          .members_changed = [this](const StateMachine& machine) { members_changed(machine); },
          .removed = removed,
          .diverged = [this, &file_system](const Status& status) {
            const JoinedCluster cluster{cluster_id_, loop_->id(), cluster_info_of(loop_->machine().applied().membership)};
            if (Status left = leave_quarantine_note(file_system, options_.data_dir, status.message(), cluster); !left.is_ok())
              log_error("can't mark the data directory as diverged; move it away before this member starts again", {{"error", left}});
            fatal(Status::data_loss(status.message() + "; restart this member: it then sets its data aside and gets the leader's"));
          },
          .fatal = fatal,
          .serve = shared == nullptr ? std::function<void()>() : [shared] { shared->serve_sockets(); },
          .check_state = [this](auto engine) { engine_worker_->check(std::move(engine)); },
          .defragment = [this](auto engine) { engine_worker_->defragment(std::move(engine)); },
          .log_stats = &log_->stats(),
          .peer_stats = &transport_->stats()},
      clock_);
}

Node::~Node() { stop(); }

Status Node::listen() {
  Status status = transport_->listen();
  if (!status.is_ok() && options_.is_single_node()) {
    log_warning("the peer port can't be used; this node is alone, so it goes on", {{"error", status}});
    return Status::ok();
  }
  return status;
}

void Node::start() {
  log_->start();
  snapshotter_->start();
  engine_worker_ = std::make_unique<EngineWorker>([this](NodeEvent event) { loop_->mailbox().post(std::move(event)); });
  transport_->set_cluster(first_facts_);
  transport_->start();
  if (shared_) shared_->start(*loop_);
  else thread_ = std::thread([this] { loop_->run(); });
}

void Node::stop() {
  const bool on_shared = shared_ && shared_->is_running();
  if (!on_shared && !thread_.joinable()) return;
  loop_->mailbox().post(Shutdown{});
  if (on_shared) shared_->join();
  else thread_.join();
  transport_->stop();
  log_->stop();
  engine_worker_.reset();
  snapshotter_->stop();
}

void Node::submit(std::vector<Request>&& requests) {
  ++batches_submitted_;
  loop_->mailbox().post(std::move(requests));
}
ClusterView Node::cluster_view() const { return loop_->view(); }

void Node::on_messages(std::vector<raft::Message>&& messages) { loop_->mailbox().post(std::move(messages)); }
void Node::on_app(NodeId from, uint8_t type, Bytes payload) { loop_->mailbox().post(PeerApp{from, type, std::move(payload)}); }
void Node::on_peer_lost(NodeId peer) { loop_->mailbox().post(PeerLost{peer}); }
void Node::on_removed(NodeId peer) { loop_->mailbox().post(PeerRemovedUs{peer}); }
void Node::on_founded_twice(NodeId peer) {
  // The peer is in the wrong if this node knows it, as it was founded together with this node or added by it: it is told so by
  // the members that it does not know. A cluster that was restored here is meant to be a second one; only those
  // that the first release restored have the old cluster's id, and get here.
  const std::vector<NodeId> known = *std::atomic_load(&known_);
  if (is_restored_ || std::find(known.begin(), known.end(), peer) != known.end()) {
    if (founded_twice_log_.count_one() == 0) return;
    return log_warning(is_restored_ ? "refused a member of the cluster from before the restore; stop it if it is not needed"
                                    : "refused a member that lost its data and founded the cluster a second time; restart it with an empty --data-dir and --initial-cluster-state existing",
                       {{"peer", peer.value()}});
  }
  fatal(Status::failed_precondition(
      "member " + std::to_string(peer.value()) + " is in a cluster with the same id, which knows this member but has other data. If this member's "
      "data directory was lost and it began with an empty one: the data is with the other members, so move " + options_.data_dir +
      " away and start with all members in --initial-cluster and --initial-cluster-state existing. If this is meant to be a new cluster: start it "
      "with an --initial-cluster-token of its own and an empty --data-dir"));
}
void Node::on_peer_up(NodeId peer) { log_info("linked to a peer", {{"peer", peer.value()}}); }

std::string Node::current_answer_fields() const {
  const ClusterView view = loop_->view();
  pb::ClusterAnswer answer;
  pb::ClusterAnswer::Progress& progress = *answer.mutable_progress() = progress_at_start_;
  progress.set_applied(view.applied_index);
  progress.set_committed(view.commit_index);
  return answer.SerializeAsString();
}

void Node::members_changed(const StateMachine& machine) {
  ClusterFacts facts = facts_of(machine, cluster_id_);
  auto known = std::make_shared<std::vector<NodeId>>();
  for (const PeerAddress& peer : facts.peers) known->push_back(peer.id);
  std::atomic_store(&known_, std::shared_ptr<const std::vector<NodeId>>(std::move(known)));
  transport_->set_cluster(std::move(facts));
}

/// Ends like one that was asked to: what was acknowledged is with the others.
void Node::removed(const std::string& why) {
  log_error("this member was removed from the cluster, so it stops; its data directory can be deleted. If it is the new replacement"
            " of that member, start it again", {{"why", why}});
  ::kill(::getpid(), SIGTERM);
}

/// The one place where a node stops because a promise was broken: by the disk, or by ourselves.
void Node::fatal(const Status& status) {
  log_error("this node stops, so that it never serves doubtful data", {{"error", status}});
  shutdown_logging();
  ::_exit(1);
}

}  // namespace rallypoint::server
