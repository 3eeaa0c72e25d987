// Mistakes: what the operator does during the trouble, together with crashes and partitions. Each seed uses
// only some kinds, so that these meet often. In half of the seeds the operator destroys no directory that a
// quorum needs, so that the first cluster must survive.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "tests/sim/node/operators/deployment.h"

namespace rallypoint::node_sim::operators {

class Mistakes {
 public:
  Mistakes(Site& site, Deployment& deployment);

  /// Goes on until World::calm.
  void start();
  /// Ends the faults of disks and network, puts swapped directories back, and starts all servers.
  void heal();
  /// The end of a fault that takes long, before which no further one begins.
  [[nodiscard]] Instant quiet_until() const { return quiet_until_; }
  /// Null if none was saved.
  [[nodiscard]] const Backup* newest_backup() const {
    return backups_.empty() ? nullptr : backups_.back().get();
  }

 private:
  void crash();
  void partition();
  void resize();
  void change_options();
  void move();
  void wipe();
  void roll_back();
  void clone();
  void swap();
  void restore();
  void recover();
  void recover_behind_cut();
  void recover_on_two_of_five();
  void roll_back_all();
  void lose_all();
  void drill();

  void resize_to(unsigned size);
  void finish_move(Machine& machine, NodeId id);
  void cut_off_voter(size_t voter);
  void mend_later();
  void wipe_if_allowed(Machine& machine);
  void save_copy(Machine& machine);
  /// Null if the machine has no data.
  static std::shared_ptr<const Backup> save_backup(const Machine& machine);
  void swap_back();
  void stop_for(Machine& machine, Duration time);
  /// Runs the action unless the trouble has ended by then.
  void later(Duration delay, std::function<void()> action);
  /// Often the leader.
  Machine& pick();
  std::vector<Machine*> pick_some();
  /// False if a careful operator must leave this directory alone.
  bool may_destroy(const Machine& machine);

  Site& site_;
  World& world_;
  Random& random_;
  Deployment& deployment_;
  const bool is_careful_;
  std::vector<void (Mistakes::*)()> kinds_;
  std::vector<std::unique_ptr<Volume>> copies_{kServers};  ///< by machine
  std::vector<std::shared_ptr<const Backup>> backups_;
  std::optional<std::pair<size_t, size_t>> swapped_;
  std::vector<bool> is_moved_ = std::vector<bool>(kServers);  ///< by machine; also while it moves
  Instant quiet_until_;
};

}  // namespace rallypoint::node_sim::operators
