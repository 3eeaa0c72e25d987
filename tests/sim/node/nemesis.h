// Nemesis: the troubles of a run: members killed, without power, frozen, cut off, slow, wiped; leadership moved; wall clocks
// set. It also chooses when DiskFaults and MemberChanges act. At the end everything heals.
#pragma once

#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

class Nemesis {
 public:
  explicit Nemesis(World& world) : world_(world), wipe_(world.profile.wipe) {}
  /// Runs the scheduler for the time of the troubles, as the mode of the profile says.
  void run();
  void heal();

 private:
  void later();
  void act();
  void act_on_machine(SimNode& node);
  void run_steady_minute();
  void begin_steady_fault(SimNode& node, Duration time);
  void run_outage();
  void wipe(SimNode& node);
  void stall_disk(SimNode& node, Duration time);
  void set_wall_clock(SimNode& node);
  void crash(SimNode& node);
  void freeze(SimNode& node, Duration at_most = Duration::seconds(4));
  void cut();
  void slow();
  void move_leader(size_t to);
  void replace_leader();
  void let_lagging_member_lead();
  void restart(SimNode& node);
  void trouble_leases();
  [[nodiscard]] SimNode* leader() const;  ///< null = none
  [[nodiscard]] SimNode& anybody() const;
  World& world_;
  Instant cut_until_;  ///< of the member that let_lagging_member_lead() has cut off for long
  bool wipe_;
};

}  // namespace rallypoint::node_sim
