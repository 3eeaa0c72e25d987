// Workload: the clients of one kind, together with the model that checks their answers.
// `Clients` owns the workloads that the profile has switched on and calls these methods in their order.
#pragma once

#include <memory>

#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

class Workload {
 public:
  virtual ~Workload() = default;
  /// Makes calls until World::stopping is set.
  virtual void start() = 0;
  /// After healing: runs the scheduler until the last calls have ended, and checks the final state.
  virtual void finish() = 0;
};

// Each of these has a source file of its name, which says what it checks.
std::unique_ptr<Workload> make_txn_workload(World& world);
std::unique_ptr<Workload> make_v2_workload(World& world);
std::unique_ptr<Workload> make_store_workload(World& world);
std::unique_ptr<Workload> make_job_workload(World& world);
std::unique_ptr<Workload> make_run_workload(World& world);
std::unique_ptr<Workload> make_snapshot_workload(World& world);
std::unique_ptr<Workload> make_alarm_workload(World& world);
std::unique_ptr<Workload> make_quota_workload(World& world);

}  // namespace rallypoint::node_sim
