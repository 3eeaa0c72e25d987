// Workload: the clients of one kind, together with the model that checks their answers.
// `Clients` owns the workloads that the profile has switched on and calls these methods in their order.
#pragma once

namespace rallypoint::node_sim {

class Workload {
 public:
  virtual ~Workload() = default;
  /// Makes calls until World::stopping is set.
  virtual void start() = 0;
  /// After healing: runs the scheduler until the last calls have ended, and checks the final state.
  virtual void finish() = 0;
};

}  // namespace rallypoint::node_sim
