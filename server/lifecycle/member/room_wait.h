// RoomWait: the state of a process whose disk has refused a write of the log or of the engine.
//
// The budget prevents that, unless another program takes the space or the user has a quota. Nobody knows what
// a failed write or sync has left on the disk, so it is never repeated. The process closes its node, waits,
// and opens the directory again as after a crash. Meanwhile this class is the backend of the client port:
// probes see a living process, `status` shows what it needs, and all other calls fail with Unavailable.
// Clients see the same state and the same errors as at a follower that waits for room (disk_guard.h).
//
// The main thread owns it. Any thread may call the methods of Backend.
#pragma once

#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "server/common/protocol/api.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {

class RoomWait final : public Backend {
 public:
  RoomWait(storage::FileSystem& file_system, std::string data_dir)
      : file_system_(file_system), data_dir_(std::move(data_dir)) {}

  /// Keeps the users and members that the failed node knew. Its engine had yet to write `unflushed_bytes`.
  void remember(const Backend& node, uint64_t unflushed_bytes);
  /// Begins a wait, and deletes the files that no start needs. No node may use the directory. Returns false
  /// if waiting is wrong: the error is no lack of room, or the directory does not belong to a member yet.
  bool begin(const Status& error, Instant now);
  /// Measures the disk. Returns true if the directory should be opened again.
  bool is_over(Instant now);

  void submit(std::vector<Request>&& requests) override;
  [[nodiscard]] ClusterView cluster_view() const override;
  [[nodiscard]] uint64_t cluster_id() const override { return view_.cluster_id; }
  [[nodiscard]] std::shared_ptr<const auth::Policy> auth_policy() const override { return policy_; }
  [[nodiscard]] uint64_t auth_serial() const override;
  [[nodiscard]] bool is_catching_up() const override { return true; }
  [[nodiscard]] ServiceState service_state() const override {
    return {Freshness::kNoRoom, /*sends_away=*/view_.members.size() != 1, /*has_leader=*/false};
  }
  [[nodiscard]] bool knows_users() const override { return policy_ != nullptr; }

 private:
  /// Returns true if the disk shows enough free space.
  bool measure();

  storage::FileSystem& file_system_;
  const std::string data_dir_;
  std::shared_ptr<const auth::Policy> policy_;
  uint64_t unflushed_bytes_ = 0;
  Instant began_;
  std::optional<Instant> tried_at_;
  Duration pause_;  ///< 0 before the first try

  mutable std::mutex mutex_;
  ClusterView view_;  ///< While the port is open, only its advice and files change, and mutex_ guards them.
};

}  // namespace rallypoint::server
