// LocalMember assembles a member: its node loop, log loop and snapshotter, and all that passes between them.
// The server and the tests differ only in the MemberEnvironment that they give it.
//
// It starts no thread. Its owner calls turn() whenever loop().wants_turn(), and either starts the threads of
// log() and snapshotter(), or calls their run_ready() whenever they have work. Any thread may call post().
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "server/common/threads/log_loop.h"
#include "server/common/threads/snapshotter.h"
#include "server/coordination/transport/transport.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/node/node_loop.h"

namespace rallypoint::server {

/// The links to the other members. NodeCallbacks explains the functions.
struct MemberNetwork {
  std::function<void(std::vector<raft::Message>&&)> send;
  std::function<void(NodeId to, uint8_t type, Bytes payload)> send_app;
  std::function<void(const StateMachine&)> members_changed;
  std::function<void()> serve = nullptr;
  std::function<void()> flush = [] {};
  const TransportStats* stats = nullptr;
};

/// Decides where and when work runs that the node loop does not do itself.
struct MemberExecutor {
  /// Runs a read of the log or the engine beside the node loop.
  std::function<void(std::function<void()> read, bool is_long)> run_read;
  /// Sees all writes to the log before they begin. Returns true if the node loop may sync them itself.
  std::function<bool(const std::vector<raft::Write>&)> may_write_inline = [](const auto&) { return false; };
  /// Sees each event before post() puts it into the mailbox. May be null.
  std::function<void(const NodeEvent&)> on_event = nullptr;
  /// As in EngineWorker. The first two may be null.
  std::function<void(std::shared_ptr<storage::Engine>, bool is_urgent)> check_state = nullptr;
  std::function<void(std::shared_ptr<storage::Engine>)> defragment = nullptr;
  std::function<void(std::function<void()> then)> release_engine = [](const auto& then) { then(); };
};

/// What the process around a member must know. NodeCallbacks explains the functions.
struct MemberReports {
  std::function<void()> ready = [] {};
  /// The view shows another cluster version, or a downgrade has begun or ended.
  std::function<void()> version_changed = [] {};
  std::function<void(const std::string& why)> removed;
  std::function<void()> rolled_back = [] {};
  std::function<void()> contradicted = [] {};
  std::function<void(const Status&)> diverged;
  /// The log or the state has failed, on any thread. If this returns, the part that has failed does nothing
  /// any more. The owner must then destroy the member, and may open its directory again, as after a crash.
  std::function<void(const Status&)> failed;
};

/// The references must outlive the member.
struct MemberEnvironment {
  const Clock& clock;
  storage::FileSystem& file_system;
  storage::EngineKind engine;
  MemberNetwork network;
  MemberExecutor executor;
  MemberReports reports;
};

class LocalMember {
 public:
  /// It completes `settings` with the identity, the engine's format and a measurement of the disk.
  LocalMember(NodeSettings settings, Bootstrapped opened, MemberEnvironment environment);
  LocalMember(const LocalMember&) = delete;
  LocalMember& operator=(const LocalMember&) = delete;

  /// Runs one turn of the node loop, unless its state has failed.
  void turn();
  /// True after a shutdown, or after the state has failed.
  [[nodiscard]] bool is_done() const { return has_failed_ || loop_.is_done(); }
  void post(NodeEvent event);
  /// Measures the disk and tells the node loop. The owner calls it often, from any thread.
  storage::DiskBudget measure_disk();
  /// What the links to the other members must know now. Call it in a turn, or before the first one.
  [[nodiscard]] ClusterFacts cluster_facts() const;

  [[nodiscard]] NodeLoop& loop() { return loop_; }
  [[nodiscard]] const NodeLoop& loop() const { return loop_; }
  [[nodiscard]] LogLoop& log() { return log_; }
  [[nodiscard]] Snapshotter& snapshotter() { return snapshotter_; }

 private:
  [[nodiscard]] NodeSettings completed(NodeSettings settings, const Bootstrapped& opened) const;
  LogLoop::Callbacks log_callbacks();
  Snapshotter::Callbacks snapshotter_callbacks();
  NodeCallbacks loop_callbacks();
  void connect_storage(NodeCallbacks& callbacks);

  const MemberEnvironment environment_;
  const std::string data_dir_;
  const Duration snapshot_expiry_;
  LogLoop log_;
  Snapshotter snapshotter_;
  NodeLoop loop_;
  bool has_failed_ = false;
};

}  // namespace rallypoint::server
