// Planned saves for a program that is its own agent. rendezvous/run/run_saves.cc has the protocol.
//
// Set Settings::agrees_on_saves, and pass all news of the agent to NodeSaves::take(). After kJoined, give
// each worker thread a SavePoint:
//
//   while (!point->is_over()) {
//     train_one_step();
//     if (point->should_save()) save(), point->saved();
//   }
#pragma once

#include <condition_variable>
#include <cstdint>
#include <functional>
#include <memory>
#include <mutex>

#include "client/rendezvous_client.h"

namespace rallypoint::client {

/// Belongs to one worker of one round. Thread-safe. Its calls may wait for the channel's loop, so they must
/// not be made on that thread.
class SavePoint {
 public:
  /// Every worker calls it once per step. It is true on all workers at the same call. It waits while the
  /// nodes agree. Without saved(), it ends the last save, which then does not count as saved.
  [[nodiscard]] bool should_save();
  /// Confirms that the checkpoint is complete, and waits for all other workers.
  void saved();
  /// In place of saved(): calls the save off, so that nobody takes the checkpoint for complete.
  void save_failed();
  /// True if the round has ended. The worker must then make no further step.
  [[nodiscard]] bool is_over() const;

 private:
  friend class NodeSaves;
  enum class State : uint8_t { kFree, kHeld, kDue, kSaving, kSaved, kUnconfirmed, kFailed, kOver };

  void end_save(std::unique_lock<std::mutex>& lock, State outcome);
  /// Keeps the worker from further calls, and returns their count.
  uint64_t hold();
  /// With 0, no save is due.
  void release(uint64_t due);
  void end();
  [[nodiscard]] State state() const;

  mutable std::mutex mutex_;
  std::condition_variable changed_;
  State state_ = State::kFree;
  uint64_t calls_ = 0;
  uint64_t due_ = 0;
  std::function<void()> on_change_;  ///< when it begins to save, and when it has
};

/// Answers the cluster for the workers of one node. Only the thread of the channel's loop may use it.
class NodeSaves {
 public:
  /// The channel and the agent must outlive it. `timeout` is for the steps up to the save, and for the save.
  NodeSaves(Channel& channel, RendezvousClient& agent, Duration timeout = Duration::seconds(600));
  ~NodeSaves();
  NodeSaves(const NodeSaves&) = delete;
  NodeSaves& operator=(const NodeSaves&) = delete;

  void take(const RendezvousClient::News& news);
  /// Call it for all workers when kJoined comes, after take(). A node without any refuses each save.
  [[nodiscard]] std::shared_ptr<SavePoint> add_worker();
  /// Says that this node must stop, as after SIGTERM. All workers save, and the round ends. `done` is called
  /// then, or as soon as it is known that they will not save. Stop the workers in it, and call leave().
  void give_notice(std::function<void()> done);

 private:
  class Parts;
  std::shared_ptr<Parts> parts_;
};

}  // namespace rallypoint::client
