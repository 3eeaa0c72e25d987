// Clients: all clients of one simulated run, as the profile chooses them.
// Cluster calls the methods in their order. Each of them may run the scheduler.
#pragma once

#include <memory>

#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

class Clients {
 public:
  explicit Clients(World& world);
  ~Clients();

  /// Requires a leader.
  void start();
  /// After healing: ends all calls, and demands that every member serves, agents meet and leases end.
  void finish();
  /// Requires that all members have applied the same entries.
  void check_end();

 private:
  struct All;
  void start_workloads();
  void check_released();
  void prove_members();
  void gather_agents();

  World& world_;
  std::unique_ptr<All> all_;
};

}  // namespace rallypoint::node_sim
