// SimNode: a whole member: the real node loop, log loop and snapshotter, on a simulated disk and a clock of its own, run
// by the scheduler. Only sockets, protocols and RocksDB are left out.
#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "server/node/node_loop.h"
#include "server/startup/bootstrap.h"
#include "server/threads/log_loop.h"
#include "server/threads/snapshotter.h"
#include "tests/sim/node/disk.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

inline constexpr uint64_t kClusterId = 77;

class SimNode {
 public:
  SimNode(World& world, size_t index);
  ~SimNode();

  void start();
  void kill(bool power);
  /// Power fails at one of its disk's next steps.
  void halt_soon(uint64_t steps) { disk_->files().halt_at(steps); }
  void freeze() { frozen_ = true; }
  void thaw();
  /// Its directory is lost; at its next start it comes back as itself, with nothing.
  void wipe();
  void stall_disk(Duration time) { disk_stalled_until_ = world_.now() + time; }

  /// From the network, the clients and its own loops.
  void post(server::NodeEvent event);
  void receive_if(uint64_t life, server::NodeEvent event) {
    if (is_up() && life == life_) post(std::move(event));
  }
  /// From another member. Some lie in the socket for a moment, and a node in the middle of long work finds them there.
  void receive_messages(uint64_t life, std::vector<raft::Message> messages);

  [[nodiscard]] size_t index() const { return index_; }
  [[nodiscard]] NodeId id() const { return NodeId(index_ + 1); }
  [[nodiscard]] bool is_up() const { return process_ != nullptr; }
  [[nodiscard]] bool is_frozen() const { return frozen_; }
  [[nodiscard]] Instant thawed_at() const { return thawed_at_; }
  [[nodiscard]] uint64_t life() const { return life_; }
  [[nodiscard]] server::ReplySink& sink() const;
  [[nodiscard]] const server::StateMachine& machine() const;
  [[nodiscard]] server::ClusterView view() const;
  [[nodiscard]] bool was_wiped() const { return wiped_; }

 private:
  struct Process;
  class LocalClock final : public server::Clock {
   public:
    explicit LocalClock(const SimNode& node) : node_(node) {}
    [[nodiscard]] Instant monotonic() const override;
    [[nodiscard]] uint64_t machine() const override { return node_.index_ * 1000 + node_.boots_; }
    [[nodiscard]] int64_t wall_unix_ns() const override;

   private:
    const SimNode& node_;
  };

  [[nodiscard]] server::KeptAnswers::Settings answers() const;  ///< how many are kept
  Result<server::Bootstrapped> boot();
  [[nodiscard]] server::NodeLoop::Callbacks callbacks();
  void send(raft::Message message);
  void send_app(NodeId to, uint8_t type, Bytes payload);
  /// A loop of this life stops the node.
  void died(const Status& why);
  void wake(Duration delay);
  void turn();
  void after_turn();
  void run_log();
  void run_snapshotter();
  void wake_log();
  void wake_snapshotter();
  void later(Duration delay, std::function<void()> action);  ///< in this life only
  void read_socket();

  World& world_;
  const size_t index_;
  LocalClock clock_{*this};
  int64_t drift_ppm_ = 0;
  Duration clock_offset_;
  std::unique_ptr<Disk> disk_;
  DirectoryId directory_;
  bool founded_ = false;
  bool wiped_ = false;
  bool frozen_ = false;
  Instant thawed_at_{-1'000'000'000};
  bool dying_ = false;
  uint64_t life_ = 0;
  uint64_t boots_ = 1;  ///< of its machine
  bool had_power_ = true;  ///< since its last start
  std::unique_ptr<Process> process_;
  std::vector<std::vector<raft::Message>> socket_;  ///< arrived, and not read yet
  bool turn_due_ = false, log_due_ = false, snapshotter_due_ = false;
  Instant timer_at_;  ///< local
  Instant disk_stalled_until_;
  Index seen_index_;
};

/// What the founders begin with.
raft::Membership founders(size_t nodes);

}  // namespace rallypoint::node_sim
