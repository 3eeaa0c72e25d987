// Node: a whole member of the cluster in one process. It gives a LocalMember threads, sockets and RocksDB, and is
// the Backend of the client port. Which loop runs on which thread is decided here and nowhere else:
//   node and peer loop 1 (SharedLoop) · log loop 1 · snapshotter 1 · engine worker 1 · doctor 1 · read workers N
// The net loops have threads of their own (HttpServer). On few cores there is one, on the thread of the node loop.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>

#include "server/common/protocol/api.h"
#include "server/lifecycle/backups/backup_thread.h"
#include "server/doctor/doctor.h"
#include "server/lifecycle/member/disk_watcher.h"
#include "server/lifecycle/member/engine_worker.h"
#include "server/lifecycle/member/local_member.h"
#include "server/lifecycle/member/shared_loop.h"
#include "server/node/work_timer.h"
#include "server/common/obs/logging.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/directory/crash_guard.h"
#include "server/lifecycle/startup/lifecycle.h"
#include "server/lifecycle/founding/survey.h"
#include "server/common/threads/read_workers.h"
#include "server/coordination/transport/transport.h"

namespace rallypoint::server {

/// What a node gets from the process around it (server/lifecycle/member/supervisor.h).
struct NodeSurroundings {
  MemberTls tls = {};
  pb::ClusterAnswer description = {};  ///< these two until describe()
  Advice advice = {};
  JoinPolicy join_policy = {};
  unsigned wanted_size = 0;
  std::function<void()> on_news = [] {};  ///< from any thread
};

class Node final : public Backend, public TransportHandler {
 public:
  /// `shared`: run node and peer loop there; must outlive the node. null = on a thread without a net loop.
  Node(const Options& options, storage::FileSystem& file_system, Bootstrapped bootstrapped, SharedLoop* shared = nullptr,
       NodeSurroundings surroundings = {});
  ~Node() override;

  /// Binds the peer port.
  Status listen();
  void start();
  /// Hands leadership over and stops; at most about 60 ms plus the writes under way.
  void stop();
  [[nodiscard]] Doctor& doctor() { return doctor_; }

  // For the supervisor. See Lifecycle for the values.
  [[nodiscard]] pb::ClusterAnswer report() const { return member_->loop().report(); }
  [[nodiscard]] NodeNews take_news();
  [[nodiscard]] bool has_news() const;
  /// True if the news ends this node for certain.
  [[nodiscard]] bool must_stop() const;
  /// OK, or the write that the disk had no room for. Then the node must be stopped (room_wait.h).
  [[nodiscard]] Status lack_of_room() const;
  /// What the engine had yet to write. Call it after stop().
  [[nodiscard]] uint64_t unflushed_bytes() const { return member_->loop().machine().engine()->unflushed_bytes(); }
  /// The first cluster id other than 0 makes a waiting founder a member.
  void describe(pb::ClusterAnswer description, Advice advice, uint64_t cluster_id);
  void set_wanted_size(unsigned members);

  void submit(std::vector<Request>&& requests) override;
  [[nodiscard]] Batches batches() const override { return {batches_submitted_, member_->loop().batches_taken()}; }
  [[nodiscard]] ClusterView cluster_view() const override;
  [[nodiscard]] uint64_t cluster_id() const override { return cluster_id_; }
  [[nodiscard]] ClusterId shared_cluster_id() const override { return cluster_id_; }
  [[nodiscard]] std::shared_ptr<const auth::Policy> auth_policy() const override { return member_->loop().published_policy().get(); }
  [[nodiscard]] uint64_t auth_serial() const override { return member_->loop().published_policy().serial(); }
  [[nodiscard]] bool is_catching_up() const override { return member_->loop().is_catching_up(); }
  [[nodiscard]] ServiceState service_state() const override { return member_->loop().service_state(); }
  bool examine(const Call& call, const Bytes& request) override;
  [[nodiscard]] Result<Bytes> read_series(auth::Caller caller, std::string_view request) const override {
    return member_->loop().monitor().read_series(*auth_policy(), caller, request);
  }
  void append_service_metrics(std::string& out, std::optional<auth::Caller> caller) const override {
    const auto& monitor = member_->loop().monitor();
    if (caller) return monitor.append_metrics(out, *auth_policy(), *caller);
    monitor.append_metrics(out, auth::Policy{.enabled = true}, auth::Caller::kAnonymous);
  }

 private:
  void send_app(NodeId to, uint8_t type, Bytes payload);
  void on_messages(std::vector<raft::Message>&& messages) override;
  void on_app(NodeId from, uint8_t type, Bytes payload) override;
  void on_peer_lost(NodeId peer) override;
  void on_peer_up(NodeId peer) override;
  void on_removed(NodeId peer) override;
  void on_stranger(const Hello& hello) override;
  void on_refused() override;
  [[nodiscard]] std::string answer(std::string_view question, bool is_tls) override;
  void add_news(const std::function<void(NodeNews&)>& change);
  void set_cluster(ClusterFacts facts);
  MemberNetwork network();
  MemberExecutor executor();
  MemberReports reports(storage::FileSystem& file_system);
  void on_failure(const Status& status);
  [[noreturn]] static void fatal(const Status& status);

  const Options options_;
  const SystemClock clock_;
  std::unique_ptr<CrashGuard> crash_guard_;
  std::unique_ptr<WorkTimer> timer_;
  const ClusterId cluster_id_;
  const std::unique_ptr<SharedLoop> own_loop_;
  SharedLoop* const shared_;
  std::unique_ptr<Transport> transport_;
  std::unique_ptr<LocalMember> member_;
  ReadWorkers read_workers_{std::clamp(planned_threads(options_), 2U, 16U)};
  std::unique_ptr<EngineWorker> engine_worker_;  ///< from start() to stop()
  std::unique_ptr<BackupThread> backups_;
  std::unique_ptr<DiskWatcher> disk_watcher_;  ///< after member_, to which it posts
  std::atomic<uint64_t> batches_submitted_ = 0;
  ClusterFacts first_facts_;
  std::atomic<bool> admits_peers_ = false;
  pb::ClusterAnswer::Progress progress_at_start_;
  mutable std::mutex mutex_;
  NodeSurroundings surroundings_;  ///< mutex_ guards its description, advice and wanted size
  NodeNews news_;                  ///< guarded by mutex_
  Status lack_of_room_;            ///< likewise
  Doctor doctor_{{options_, *this, clock_, surroundings_.tls},
                 [this](NodeId to, Bytes message) { send_app(to, kDoctorMessage, std::move(message)); }};
};

}  // namespace rallypoint::server
