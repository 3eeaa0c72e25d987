// SimNode: a whole member: the real server::LocalMember, on a simulated disk and a clock of its own, run
// by the scheduler. Only sockets, protocols and RocksDB are left out.
#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "server/lifecycle/member/local_member.h"
#include "tests/sim/node/disk.h"
#include "tests/sim/node/durable_log.h"
#include "tests/sim/node/member_settings.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

class SimNode {
 public:
  SimNode(World& world, size_t index);
  ~SimNode();

  /// Does nothing if it runs, or if the machine has no member.
  void start();
  void start_after(Duration delay);
  /// After a write has failed for lack of room. As with server::RoomWait, only the first try needs no free space.
  void wait_for_room(bool has_failed_again);
  void kill(bool power);
  /// At once, and in the middle of the work that waits for the disk.
  void lose_power();
  void freeze() { frozen_ = true; }
  void thaw();
  /// Its directory is lost; at its next start it comes back as itself, with nothing.
  void wipe();
  /// The machine starts as a new member with an empty disk. `context`: what the others tell it about the cluster.
  void join_as(NodeId id, Bytes context);
  void set_wall_clock_error(Duration error) { wall_clock_error_ = error; }
  [[nodiscard]] Disk& disk() { return *disk_; }
  void stall_disk(Duration time) { disk_stalled_until_ = world_.now() + time; }

  /// From the network, the clients and its own loops.
  void post(server::NodeEvent&& event);
  void receive_if(uint64_t life, server::NodeEvent&& event) {
    if (is_up() && life == life_) post(std::move(event));
  }

  [[nodiscard]] size_t index() const { return index_; }
  [[nodiscard]] NodeId id() const { return id_; }
  [[nodiscard]] DirectoryId directory() const { return directory_; }
  [[nodiscard]] bool is_up() const { return process_ != nullptr; }
  [[nodiscard]] bool is_frozen() const { return frozen_; }
  [[nodiscard]] Instant thawed_at() const { return thawed_at_; }
  /// When it last got entries or a part of a snapshot.
  [[nodiscard]] Instant received_at() const { return received_at_; }
  [[nodiscard]] uint64_t life() const { return life_; }
  [[nodiscard]] server::ReplySink& sink() const;
  [[nodiscard]] const server::StateMachine& machine() const;
  [[nodiscard]] server::ClusterView view() const;
  /// This process must answer from no older revision: that of its stored commit index, or the one that clients knew when its
  /// directory was made.
  [[nodiscard]] int64_t oldest_served() const { return oldest_served_; }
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

  Result<server::Bootstrapped> boot();
  [[nodiscard]] server::MemberNetwork network();
  [[nodiscard]] server::MemberExecutor executor();
  [[nodiscard]] server::MemberReports reports();
  [[nodiscard]] TableEngine& engine() const;
  void on_writes(const std::vector<raft::Write>& writes);
  void on_event(const server::NodeEvent& event);
  void on_members_changed(const server::StateMachine& machine);
  [[nodiscard]] SimNode* find_peer(NodeId id) const;
  /// False if this process is not the addressee, or knows that the sender was removed. Then it tells the sender so.
  bool accepts(uint64_t life, SimNode& sender, NodeId sender_id);
  /// Some messages lie in the socket for a moment, and a node in the middle of long work finds them there.
  void receive(raft::Message&& message);
  void send(raft::Message&& message);
  void send_app(NodeId to, uint8_t type, Bytes payload);
  /// Runs code of the member. Returns false if the process has ended in it.
  template <class Callable>
  bool survives(DiskWork work, const Callable& code);
  void stop(DiskWork work, const Status& why);
  void crash_disk(bool power);
  void wake(Duration delay);
  void turn();
  void after_turn();
  void run_log();
  void run_snapshotter();
  void run_engine();
  void measure_disk();
  /// Plans a run of the log loop, the snapshotter and the engine, if they have work.
  void wake_workers();
  template <class Callable>
  void later(Duration delay, Callable action);  ///< in this life only
  void read_socket();

  World& world_;
  const size_t index_;
  NodeId id_;
  bool is_member_;  ///< false for a spare, and once the member knows that it was removed
  raft::Membership first_membership_;  ///< of an empty log
  Duration wall_clock_error_;
  LocalClock clock_{*this};
  int64_t drift_ppm_ = 0;
  Duration clock_offset_;
  std::unique_ptr<Disk> disk_;
  DurableLog durable_log_;
  DirectoryId directory_;
  bool founded_ = false;
  bool wiped_ = false;
  int64_t revision_at_wipe_ = 0;
  int64_t oldest_served_ = 0;
  bool frozen_ = false;
  Instant thawed_at_{-1'000'000'000};
  uint64_t life_ = 0;
  uint64_t boots_ = 1;  ///< of its machine
  bool had_power_ = true;  ///< since its last start
  std::unique_ptr<Process> process_;
  std::vector<std::vector<raft::Message>> socket_;  ///< arrived, and not read yet
  bool turn_due_ = false, log_due_ = false, snapshotter_due_ = false, engine_due_ = false;
  uint64_t unflushed_bytes_ = 0;  ///< of the last process that has stopped by itself
  Instant timer_at_;  ///< local
  Instant disk_stalled_until_;
  Instant received_at_;
  Index seen_index_;
};

}  // namespace rallypoint::node_sim
