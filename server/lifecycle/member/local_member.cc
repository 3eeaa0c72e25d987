#include "server/lifecycle/member/local_member.h"

#include <algorithm>

#include "server/coordination/cluster_info.h"
#include "server/lifecycle/member/state_files.h"
#include "server/state/state_check.h"

namespace rallypoint::server {
namespace {

/// Ends a turn of the node loop at once. Its state may be half changed, so nothing may read it any more.
struct StateFailed {};

}  // namespace

LocalMember::LocalMember(NodeSettings settings, Bootstrapped opened, MemberEnvironment environment)
    : environment_(std::move(environment)),
      data_dir_(settings.data_dir),
      snapshot_expiry_(Duration::micros(settings.tick.us * settings.raft.snapshot_expiry_ticks())),
      log_(environment_.file_system, std::move(opened.wal), opened.state_directory->snapshots(),
           log_callbacks(), environment_.clock),
      snapshotter_(environment_.file_system, std::move(*opened.state_directory), snapshotter_callbacks()),
      loop_(completed(std::move(settings), opened), std::move(opened.restored), std::move(opened.machine),
            loop_callbacks(), environment_.clock) {}

NodeSettings LocalMember::completed(NodeSettings settings, const Bootstrapped& opened) const {
  settings.name = opened.identity.name;
  settings.cluster_id = settings.state.cluster_id = settings.requests.v3.cluster_id = opened.cluster_id;
  settings.nonce = registration_nonce(opened.identity.directory, settings.nonce);
  settings.raft.id = opened.identity.member;
  settings.raft.directory = opened.identity.directory;
  settings.raft.snapshot_format = environment_.engine.files_format;
  settings.raft.checks_snapshots = true;
  settings.disk = storage::DiskBudget::of(environment_.file_system, data_dir_);
  settings.compact_bytes = std::min(settings.compact_bytes, settings.disk.log_bytes_max());
  return settings;
}

void LocalMember::turn() {
  try {
    if (!has_failed_) loop_.turn();
  } catch (const StateFailed&) {
    has_failed_ = true;
  }
}

/// A new URL counts as soon as it is in the log. It may be committed without this member knowing, and the
/// election that would tell may need the member that has moved there.
ClusterFacts LocalMember::cluster_facts() const {
  const raft::SnapshotMeta& applied = loop_.machine().applied();
  const raft::Core& core = loop_.core();
  const pb::ClusterInfo info = cluster_info_of(applied.membership);
  const pb::ClusterInfo logged =
      core.last_index() > applied.index ? cluster_info_of(core.membership()) : info;
  ClusterFacts facts{
      {}, {}, loop_.machine().founding(), std::max(core.last_id(), {applied.term, applied.index})};
  for (const uint64_t id : info.removed()) facts.removed.emplace_back(id);
  for (const pb::ClusterInfo::Member& member : info.members()) {
    std::vector<HostPort>& endpoints =
        facts.peers.emplace_back(PeerAddress{NodeId(member.id()), {}}).endpoints;
    for (const auto* listed : {find_listed(logged, member.id()), &member}) {
      if (listed == nullptr) continue;
      for (const std::string& text : listed->peer_urls())
        if (const Result<Url> url = Url::parse(text);
            url.is_ok() && !std::ranges::contains(endpoints, url->host_port()))
          endpoints.push_back(url->host_port());
    }
  }
  return facts;
}

void LocalMember::post(NodeEvent event) {
  if (environment_.executor.on_event) environment_.executor.on_event(event);
  loop_.mailbox().post(std::move(event));
}

storage::DiskBudget LocalMember::measure_disk() {
  // A backup may begin or end during the measurement.
  const uint64_t backup_bytes = snapshotter_.largest_backup_bytes();
  const storage::DiskBudget budget = storage::DiskBudget::of(environment_.file_system, data_dir_);
  post(DiskMeasured{budget,
                    !budget.is_negligible(std::max(backup_bytes, snapshotter_.largest_backup_bytes()))});
  snapshotter_.free_space(budget.is_short(), environment_.clock, snapshot_expiry_);
  return budget;
}

LogLoop::Callbacks LocalMember::log_callbacks() {
  LogLoop::Callbacks callbacks;
  callbacks.persisted = [this](raft::WriteNumber number) { post(raft::Persisted{number}); };
  callbacks.staged = [this](StagedSnapshot snapshot) {
    if (snapshot.folder.empty()) return post(std::move(snapshot));
    snapshotter_.verify(std::move(snapshot));
  };
  callbacks.received = [this](const raft::SnapshotMeta& meta) { snapshotter_.load(meta); };
  callbacks.fatal = environment_.reports.failed;
  return callbacks;
}

Snapshotter::Callbacks LocalMember::snapshotter_callbacks() {
  Snapshotter::Callbacks callbacks;
  const auto to_loop = [this](auto event) { post(std::move(event)); };
  callbacks.ready = to_loop;
  callbacks.bytes = to_loop;
  callbacks.part = to_loop;
  callbacks.verified = to_loop;
  callbacks.failed = [this](const Status& status) { post(SnapshotFailed{status}); };
  callbacks.installed = [this](std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta) {
    auto machine = StateMachine::open(std::move(engine), meta.membership, loop_.state_settings());
    if (machine.is_ok()) post(SnapshotInstalled{std::move(*machine), meta});
    return machine.status();
  };
  callbacks.fatal = environment_.reports.failed;
  callbacks.open_engine = environment_.engine.open;
  callbacks.open_view = checked_view;
  if (environment_.engine.open_read_only)
    callbacks.read_files = std::bind_front(read_state_files, environment_.engine.open_read_only);
  callbacks.files_format = environment_.engine.files_format;
  return callbacks;
}

NodeCallbacks LocalMember::loop_callbacks() {
  NodeCallbacks callbacks;
  const MemberNetwork& network = environment_.network;
  callbacks.send = network.send;
  callbacks.send_app = network.send_app;
  callbacks.members_changed = network.members_changed;
  callbacks.serve = network.serve;
  callbacks.flush = network.flush;
  callbacks.peer_stats = network.stats;

  const MemberReports& reports = environment_.reports;
  callbacks.ready = reports.ready;
  callbacks.version_changed = reports.version_changed;
  callbacks.removed = reports.removed;
  callbacks.rolled_back = reports.rolled_back;
  callbacks.contradicted = reports.contradicted;
  callbacks.diverged = reports.diverged;
  callbacks.fatal = [this](const Status& status) {
    environment_.reports.failed(status);
    throw StateFailed();
  };
  connect_storage(callbacks);
  return callbacks;
}

void LocalMember::connect_storage(NodeCallbacks& callbacks) {
  const MemberExecutor& executor = environment_.executor;
  callbacks.write = [this, &executor](std::vector<raft::Write>&& writes, bool may_wait) {
    if (executor.may_write_inline(writes) && may_wait && log_.write_now(writes)) return true;
    log_.submit(std::move(writes));
    return false;
  };
  callbacks.read_log = [this, &executor](const raft::LogRead& read) {
    executor.run_read([this, read] { post(log_.read(read)); }, /*is_long=*/false);
  };
  callbacks.log_stats = &log_.stats();

  callbacks.make_snapshot = std::bind_front(&Snapshotter::make, &snapshotter_);
  callbacks.read_snapshot = std::bind_front(&Snapshotter::read, &snapshotter_);
  callbacks.discard_snapshot = std::bind_front(&Snapshotter::discard, &snapshotter_);
  callbacks.save_snapshot = std::bind_front(&Snapshotter::serve, &snapshotter_);
  callbacks.retire_state = [this, &executor](std::unique_ptr<StateMachine> machine) {
    // The snapshotter must hold the last reference, because it removes the directory after closing the state.
    auto retired = std::make_shared<std::shared_ptr<StateMachine>>(std::move(machine));
    executor.release_engine([this, retired] { snapshotter_.retire(std::move(*retired)); });
  };

  callbacks.check_state = executor.check_state;
  callbacks.cancel_check = [&executor] { executor.release_engine([] {}); };
  callbacks.defragment = executor.defragment;
  callbacks.run_read_task = [this, &executor](ReadTask task) {
    const bool is_long = task.is_long();
    auto read = [this, task = std::move(task)]() mutable {
      task.run();
      post(std::move(task));
    };
    executor.run_read(std::move(read), is_long);
  };
}

}  // namespace rallypoint::server
