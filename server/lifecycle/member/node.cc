#include "raft/base/reason.h"
#include "server/clients/auth/authenticator.h"
#include "server/common/config/embedded.h"
#include "server/lifecycle/member/node.h"

#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>

#include "raft/base/descriptor_shares.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/directory/state_engine.h"
#include "server/lifecycle/founding/etcd_choice.h"
#include "server/lifecycle/recovery/restore_check.h"
#include "server/state/limit_list.h"
#include "storage/engine/rocks_version.h"

namespace rallypoint::server {
namespace {

/// Ticks are short so that a lost leader is replaced quickly; heartbeat and election are what the options say.
constexpr Duration kTick = Duration::millis(10);

/// Further ones are dropped. They call again.
constexpr size_t kCallersInNewsMax = 16;

NodeSettings settings_from(const Options& options, unsigned wanted_size, WorkTimer* timer) {
  NodeSettings settings;
  settings.wanted_size = wanted_size;
  settings.has_size_file = !options.wanted_size_file.empty();
  settings.guard = timer;
  settings.timer = timer;
  settings.requests.v3.reads.range_observer = timer;
  settings.slow_apply = Duration::micros(static_cast<int64_t>(options.warning_apply_us));
  settings.requires_authentication = options.requires_authentication();
  settings.adds_learners = options.adds_learners;
  settings.raft.heartbeat_ticks = std::max<Ticks>(1, options.heartbeat_interval_ms / 10);
  settings.raft.election_ticks = std::max<Ticks>(settings.raft.heartbeat_ticks + 1, options.election_timeout_ms / 10);
  settings.raft.leader_silence_ticks = options.leader_silence_ms / 10;
  settings.raft.disk_stall_ticks = 3 * settings.raft.election_ticks;
  settings.seed = random_id();
  settings.nonce = random_id();
  settings.tick = kTick;
  settings.compact_entries = options.snapshot_count;
  settings.keep_entries = std::max<uint64_t>(1, options.snapshot_count / 2);
  const MemoryPlan plan{options.memory_bytes};
  settings.compact_bytes = plan.log_bytes;
  settings.catch_up_log_bytes = options.catch_up_log_bytes;
  settings.raft.unapplied_bytes_max = plan.held_log_bytes;
  settings.state.v3.keyspace.cache_bytes_max = plan.row_cache_bytes;
  settings.requests.v3.reads.has_workers = true;
  settings.requests.v3.watch.prefetch_bytes = 2 << 20;
  settings.requests.v3.reads.has_spare_cores = !SharedLoop::pays_off(planned_threads(options));
  settings.auto_compaction = options.auto_compaction;
  settings.data_dir = options.data_dir;
  settings.requests.session = random_id() | 1;
  settings.requests.v3.timeout = options.request_timeout();
  settings.requests.v3.quota_bytes = static_cast<int64_t>(options.quota_backend_bytes);
  settings.requests.memory_quota_bytes = settings.requests.v3.quota_bytes;
  settings.requests.keeps_store_keys = options.keep_store_keys;
  settings.requests.compat = options.compat;
  if (is_embedded(options)) settings.version_for_writes = kNewestClusterVersion;
  settings.requests.v3.watch.fragment_bytes = options.max_request_bytes;
  settings.requests.v3.watch.progress_every = Duration::millis(static_cast<int64_t>(options.watch_progress_notify_ms));
  for (const Url& url : options.advertise_client_urls) settings.client_urls.push_back(url.to_string());
  return settings;
}

bool has_peer_options(const Options& options) { return options.given.contains("listen-peer-urls") || !options.is_single_node(); }

/// Scripts and test harnesses for etcd wait for this text.
void log_readiness(const Options& options) {
  const auto listed = [](const std::vector<Url>& urls) {
    std::string text;
    for (const Url& url : urls) text += (text.empty() ? "" : ",") + url.to_string();
    return text;
  };
  // Testcontainers looks for this field of etcd's JSON, so a line of text has it too.
  log_info("grpc service status changed", {is_log_json() ? LogField("status", "SERVING") : LogField::literal("health", R"({"status":"SERVING"})")});
  log_info("ready to serve client requests", {{"urls", listed(options.listen_client_urls)}, {"peer_urls", listed(options.listen_peer_urls)}});
}

void warn_of_little_memory(const MemoryPlan& plan, const StateMachine& machine, int64_t quota_bytes) {
  if (const size_t allowed = allowed_state_bytes(quota_bytes, list_limits(machine, quota_bytes)); allowed > plan.state_bytes())
    log_warning("the cluster accepts more data than this member has memory for",
                {{"allowed_bytes", allowed}, {"room_bytes", plan.state_bytes()}, {"advice", kStateMemoryRemedy}});
}

}  // namespace

Node::Node(const Options& options, storage::FileSystem& file_system, Bootstrapped bootstrapped, SharedLoop* shared, NodeSurroundings surroundings)
    : options_(options), cluster_id_(bootstrapped.cluster_id), own_loop_(shared ? nullptr : std::make_unique<SharedLoop>(/*has_net_loop=*/false)),
      shared_(shared ? shared : own_loop_.get()), surroundings_(std::move(surroundings)) {
  const Identity& identity = bootstrapped.identity;
  memory = std::make_shared<MemoryPools>(MemoryPlan{options.memory_bytes});
  warn_of_little_memory(memory->plan, *bootstrapped.machine, static_cast<int64_t>(options.quota_backend_bytes));
  backups_ = std::make_unique<BackupThread>(options_, file_system, *this, clock_, check_restorable);

  TransportOptions transport;
  transport.cluster_id = cluster_id_;
  transport.process = surroundings_.description.process();
  transport.tls = surroundings_.tls;
  transport.self = identity.member;
  transport.directory = identity.directory;
  for (const Url& url : options.listen_peer_urls) transport.listen.push_back(url.host_port());
  if (rlimit files{}; getrlimit(RLIMIT_NOFILE, &files) == 0) transport.inbound_connections_max = share_descriptors(files.rlim_cur).inbound_peers;
  transport_ = std::make_unique<Transport>(std::move(transport), *this, &shared_->executor());

  auto guard = CrashGuard::open(file_system, bootstrapped.directory);
  if (!guard.is_ok()) fatal(guard.status());
  crash_guard_ = std::move(*guard);
  slow_log = std::make_shared<SlowLog>(Duration::micros(static_cast<int64_t>(options.warning_apply_us)),
                                       Duration::micros(static_cast<int64_t>(options.warning_request_us)));
  timer_ = std::make_unique<WorkTimer>(identity.member, *crash_guard_, *slow_log, clock_);
  progress_at_start_.set_logged_at_start(bootstrapped.wal->last_index().value());
  if (const auto& step = crash_guard_->last_crash()) progress_at_start_.set_last_crash(step->text());
  for (const auto& [step, command] : crash_guard_->left_out()) progress_at_start_.add_left_out(step.text());

  const storage::EngineKind rocks{state_engine_opener(memory->plan.block_cache_bytes, memory->plan.memtable_bytes),
                                  storage::RocksEngine::open_read_only, storage::rocks_files_format()};
  member_ = std::make_unique<LocalMember>(settings_from(options, surroundings_.wanted_size, timer_.get()), std::move(bootstrapped),
                                          MemberEnvironment{clock_, file_system, rocks, network(), executor(), reports(file_system)});
  first_facts_ = member_->cluster_facts();
  admits_peers_ = has_peer_options(options);
  // Net loops post even before start(). An event from the loop's own thread needs no wake-up, because a turn follows anyway.
  member_->loop().mailbox().set_waker([&executor = shared_->executor()] {
    if (!executor.is_attached_thread()) executor.post([] {});
  });
  disk_watcher_ = std::make_unique<DiskWatcher>(options_.data_dir, [this] { return member_->measure_disk(); });
}

MemberNetwork Node::network() {
  return {.send = [this](std::vector<raft::Message>&& messages) { transport_->send(std::move(messages)); },
          .send_app = [this](NodeId to, uint8_t type, Bytes payload) { send_app(to, type, std::move(payload)); },
          .members_changed = [this](const StateMachine&) { set_cluster(member_->cluster_facts()); },
          .serve = [this] { shared_->serve_sockets(); },
          .flush = [this] { shared_->executor().run_posted(); },
          .stats = &transport_->stats()};
}

/// The peer port asks for no login. So it stays shut until an option or `member add` shows that peers are wanted.
void Node::set_cluster(ClusterFacts facts) {
  const bool has_joined = first_facts_.peers.empty();  // The log that it gets may begin with one member.
  admits_peers_ = facts.admits_peers = has_peer_options(options_) || has_joined || facts.peers.size() > 1;
  transport_->set_cluster(std::move(facts));
}

MemberExecutor Node::executor() {
  return {.run_read = [this](std::function<void()> read, bool is_long) { read_workers_.post(std::move(read), is_long); },
          .may_write_inline = [this](const auto&) { return own_loop_ == nullptr; },
          .check_state = [this](auto engine, bool is_urgent) { engine_worker_->check(std::move(engine), is_urgent); },
          .defragment = [this](auto engine) { engine_worker_->defragment(std::move(engine)); },
          .release_engine = [this](std::function<void()> then) { engine_worker_->release_engine(std::move(then)); }};
}

MemberReports Node::reports(storage::FileSystem& file_system) {
  return {.ready = [this] { log_readiness(options_); },
          .version_changed = surroundings_.on_news,
          .removed = [this](const std::string& why) { add_news([&](NodeNews& news) { news.removal = why; }); },
          .rolled_back = [this] { add_news([](NodeNews& news) { news.is_rolled_back = true; }); },
          .contradicted = [this] { add_news([](NodeNews& news) { news.is_contradicted = true; }); },
          .diverged = [this, &file_system](const Status& status) {
            pb::WayBack cluster;
            cluster.set_cluster_id(cluster_id_);
            cluster.set_member_id(member_->loop().id().value());
            *cluster.mutable_info() = cluster_info_of(member_->loop().machine().applied().membership);
            if (Status left = leave_quarantine_note(file_system, options_.data_dir, status.message(), cluster); !left.is_ok())
              log_error("can't mark the data directory as diverged; move it away before this member starts again", {{"error", left}});
            fatal(Status::data_loss(status.message() + "; restart this member: it then sets its data aside when the leader offers its own"));
          },
          .failed = [this](const Status& status) { on_failure(status); }};
}

void Node::on_failure(const Status& status) {
  if (!storage::is_lack_of_room(status)) fatal(status);
  add_news([&](NodeNews&) { lack_of_room_ = status; });
}

Status Node::lack_of_room() const {
  const std::lock_guard lock(mutex_);
  return lack_of_room_;
}

Node::~Node() {
  stop();
  disk_watcher_.reset();
  if (own_loop_) own_loop_->executor().discard_work();
}

Status Node::listen() {
  if (options_.listen_peer_urls.empty() && first_facts_.peers.size() > 1)
    return Status::failed_precondition("--listen-peer-urls is empty, but the other members of this cluster must reach this one; give its peer URL");
  Status status = transport_->listen();
  if (!status.is_ok() && options_.is_single_node() && cluster_id_ != 0 && first_facts_.peers.size() <= 1) {
    log_warning("the peer port can't be used; this node is alone, so it goes on", {{"error", status}});
    return Status::ok();
  }
  return status;
}

void Node::start() {
  member_->log().start();
  member_->snapshotter().start();
  engine_worker_ = std::make_unique<EngineWorker>([this](NodeEvent event) { member_->post(std::move(event)); });
  if (cluster_id_ != 0) set_cluster(first_facts_);
  transport_->start();
  doctor_.start();
  shared_->start(*member_);
  backups_->start();
}

void Node::stop() {
  if (!shared_->is_running()) return;
  doctor_.stop();
  member_->post(Shutdown{});
  shared_->join();
  transport_->stop();
  member_->log().stop();
  read_workers_.stop();
  engine_worker_.reset();
  member_->snapshotter().stop();
  backups_->stop();  // last, because its directory may hang
}

void Node::submit(std::vector<Request>&& requests) {
  ++batches_submitted_;
  member_->post(std::move(requests));
}

void Node::set_wanted_size(unsigned members) {
  member_->post(WantedSize{members});
  const std::lock_guard lock(mutex_);
  surroundings_.wanted_size = members;
}

bool Node::examine(const Call& call, const Bytes& request) {
  doctor_.examine(call, request);
  return true;
}

ClusterView Node::cluster_view() const {
  ClusterView view = member_->loop().view();
  backups_->describe(view);
  view.memory = memory;
  view.work_times = timer_->times();
  view.files = doctor_.files();
  const std::lock_guard lock(mutex_);
  view.wanted_size = surroundings_.wanted_size;
  view.lifecycle_state = lifecycle_state_of(surroundings_.description);
  const Advice& advice = surroundings_.advice;
  if (!view.has_leader() || !ends_with_leader(advice.reason)) view.seen_members = advice.reports;
  if (view.cluster_id == 0 && !advice.text.empty()) {
    view.unhealthy_reason = advice.text;
    view.unhealthy_cause = advice.reason;
  } else if (!advice.text.empty() && (!view.has_leader() || !ends_with_leader(advice.reason))) {
    view.advice = advice.text;
    view.advice_cause = advice.reason;
  }
  if (options_.requires_authentication() && view.has_leader() && view.unhealthy_reason.empty())
    if (const auto policy = auth_policy(); policy == nullptr || !policy->enabled) view.unhealthy_reason = kAuthenticationPending;
  return view;
}

void Node::send_app(NodeId to, uint8_t type, Bytes payload) {
  const bool is_urgent = is_urgent_app(type, payload.size());
  transport_->send_app(to, type, std::move(payload), is_urgent);
}

void Node::on_messages(std::vector<raft::Message>&& messages) { member_->post(std::move(messages)); }
void Node::on_app(NodeId from, uint8_t type, Bytes payload) {
  if (type == kDoctorMessage) return doctor_.receive(from, std::move(payload));
  member_->post(PeerApp{from, type, std::move(payload)});
}
void Node::on_peer_lost(NodeId peer) { member_->post(PeerLost{peer}); }
void Node::on_removed(NodeId peer) { member_->post(PeerRemovedUs{peer}); }
void Node::on_peer_up(NodeId peer) { log_info("connected to another member", {{"peer", id_text(peer)}}); }
void Node::on_refused() { add_news([](NodeNews& news) { news.was_refused = true; }); }

void Node::on_stranger(const Hello& hello) {
  if (!admits_peers_) return;  // The answer at the caller's URL could make this member give up its cluster.
  add_news([&](NodeNews& news) {
    for (const HostPort& endpoint : hello.endpoints) {
      const Result<Url> url = Url::parse(endpoint.find("://") == std::string::npos ? "http://" + endpoint : endpoint);
      if (url.is_ok() && news.callers.size() < kCallersInNewsMax) news.callers.push_back(url->to_string());
    }
  });
}

std::string Node::answer(std::string_view question, bool is_tls) {
  pb::JoinRequest request;
  if (!request.ParseFromArray(question.data(), static_cast<int>(question.size()))) request.Clear();
  const bool admits_peers = admits_peers_;
  if (!admits_peers) request.clear_guest_urls();
  pb::ClusterAnswer answer;
  bool asks_to_join = false;
  {
    const std::lock_guard lock(mutex_);  // so that both parts are from before the founding, or both from after it
    answer = member_->loop().report();
    answer.MergeFrom(surroundings_.description);
    asks_to_join = news_.take_query(request, answer);
  }
  answer.mutable_progress()->MergeFrom(progress_at_start_);
  if (!admits_peers) answer.clear_token_secret();
  if (!asks_to_join) return answer.SerializeAsString();
  JoinPolicy policy = surroundings_.join_policy;
  policy.is_allowed |= admits_peers && is_awaited_after_import(request.member(), answer.info(), clock_.wall_unix_ns() / 1'000'000'000);
  Status status = check_join_request(request, is_tls, policy);
  for (const std::string& text : request.member().peer_urls())
    if (const Result<Url> url = Url::parse(text); !url.is_ok()) status = url.status();
  if (status.is_ok()) {
    member_->post(JoinRequested{std::move(request)});
  } else {
    pb::ClusterAnswer::Refusal& refusal = *answer.add_refusals();
    refusal.set_process(request.process());
    refusal.set_text(status.message());
  }
  return answer.SerializeAsString();
}

void Node::add_news(const std::function<void(NodeNews&)>& change) {
  {
    const std::lock_guard lock(mutex_);
    change(news_);
  }
  surroundings_.on_news();
}

NodeNews Node::take_news() {
  const std::lock_guard lock(mutex_);
  return std::exchange(news_, {});
}

bool Node::has_news() const {
  const std::lock_guard lock(mutex_);
  return news_.ends_member() || !lack_of_room_.is_ok() || news_.was_refused || !news_.callers.empty();
}

bool Node::must_stop() const {
  const std::lock_guard lock(mutex_);
  return news_.ends_member() || !lack_of_room_.is_ok();
}

void Node::describe(pb::ClusterAnswer description, Advice advice, uint64_t cluster_id) {
  const bool is_founded = cluster_id != cluster_id_;
  {
    const std::lock_guard lock(mutex_);
    surroundings_.description = std::move(description);
    surroundings_.advice = std::move(advice);
    cluster_id_.set(cluster_id);
  }
  if (is_founded) set_cluster(first_facts_);
}

/// The one place where a node stops because a promise was broken: by the disk, or by ourselves.
void Node::fatal(const Status& status) {
  log_error("this node stops, so that it never serves doubtful data", {{"error", status}});
  shutdown_logging();
  ::_exit(1);
}

}  // namespace rallypoint::server
