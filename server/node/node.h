// Node: a whole member of the cluster in one process. Owns the loops and their threads, wires them together, and is
// the Backend of the client port. Which loop runs on which thread is decided here and nowhere else:
//   node loop 1 · log loop 1 · snapshotter 1 · engine worker 1 · peer loop 1 (transport) · net loops N (HttpServer)
// or, on few cores, node, peer and net loop together 1 (SharedLoop) · log loop 1 · snapshotter 1 · engine worker 1
#pragma once

#include <atomic>
#include <memory>
#include <thread>

#include "server/api/api.h"
#include "server/node/engine_worker.h"
#include "server/node/node_loop.h"
#include "server/node/shared_loop.h"
#include "server/obs/logging.h"
#include "server/startup/bootstrap.h"
#include "server/startup/crash_guard.h"
#include "server/threads/snapshotter.h"
#include "server/transport/transport.h"

namespace rallypoint::server {

class Node final : public Backend, public TransportHandler {
 public:
  /// `shared`: run node and peer loop there; must outlive the node. null = on threads of their own.
  Node(const Options& options, storage::FileSystem& file_system, Bootstrapped bootstrapped, SharedLoop* shared = nullptr,
       const MemberTls& tls = {});
  ~Node() override;

  /// Binds the peer port.
  Status listen();
  void start();
  /// Hands leadership over and stops; at most about 60 ms plus the writes under way.
  void stop();

  void submit(std::vector<Request>&& requests) override;
  [[nodiscard]] Batches batches() const override { return {batches_submitted_, loop_->batches_taken()}; }
  [[nodiscard]] ClusterView cluster_view() const override;
  [[nodiscard]] uint64_t cluster_id() const override { return cluster_id_; }
  [[nodiscard]] std::shared_ptr<const auth::Policy> auth_policy() const override { return loop_->published_policy().get(); }
  [[nodiscard]] uint64_t auth_serial() const override { return loop_->published_policy().serial(); }
  [[nodiscard]] bool is_catching_up() const override { return loop_->is_catching_up(); }

 private:
  void on_messages(std::vector<raft::Message>&& messages) override;
  void on_app(NodeId from, uint8_t type, Bytes payload) override;
  void on_peer_lost(NodeId peer) override;
  void on_peer_up(NodeId peer) override;
  void on_removed(NodeId peer) override;
  void on_founded_twice(NodeId peer) override;
  [[nodiscard]] std::string current_answer_fields() const override;
  void members_changed(const StateMachine& machine);
  static void removed(const std::string& why);
  [[noreturn]] static void fatal(const Status& status);

  const Options options_;
  const SystemClock clock_;
  std::unique_ptr<DirectoryLock> lock_;
  std::unique_ptr<CrashGuard> crash_guard_;
  uint64_t cluster_id_;
  std::unique_ptr<LogLoop> log_;
  std::unique_ptr<Snapshotter> snapshotter_;
  std::unique_ptr<Transport> transport_;
  std::unique_ptr<NodeLoop> loop_;
  std::unique_ptr<EngineWorker> engine_worker_;  ///< from start() to stop()
  std::atomic<uint64_t> batches_submitted_ = 0;
  SharedLoop* const shared_;
  std::thread thread_;
  ClusterFacts first_facts_;
  pb::ClusterAnswer::Progress progress_at_start_;
  const bool is_restored_;  ///< the cluster began with a snapshot that was restored into this directory
  LogInterval founded_twice_log_;  ///< of the peer loop
  std::shared_ptr<const std::vector<NodeId>> known_ = std::make_shared<std::vector<NodeId>>();  ///< members, this one too
};

}  // namespace rallypoint::server
