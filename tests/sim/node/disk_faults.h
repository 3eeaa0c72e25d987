// DiskFaults: the faults that strike a member in the middle of its disk's work: kills, I/O errors, full
// disks, and power outages of one member, a majority or all. It checks that a member stops by itself only for
// such a fault, and starts the member again as a service manager would.
#pragma once

#include <vector>

#include "tests/sim/node/disk.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

class DiskFaults {
 public:
  explicit DiskFaults(World& world) : world_(world) {}

  /// A kill or a power loss in one of the next operations.
  void interrupt(SimNode& node);
  /// An I/O error in one of the next operations.
  void fail(SimNode& node);
  void fill(SimNode& node, Duration time);
  /// `first` and perhaps other members lose power at the same moment, which is within 3 s. Does nothing if
  /// is_outage_pending().
  void plan_outage(SimNode& first);
  [[nodiscard]] bool is_outage_pending() const { return !victims_.empty(); }

  /// The process of `node` has ended by itself. `halted`: by interrupt() or an outage, and not for an error.
  void on_stopped(SimNode& node, DiskWork work, const Status& why, bool halted, bool power);

 private:
  void plan(SimNode& node, DiskFault::Kind kind);
  void begin_outage();
  void count_error(SimNode& node, const Status& why);
  void restart(SimNode& node);
  void lose_power_later(SimNode& node);

  World& world_;
  std::vector<SimNode*> victims_;  ///< of the pending outage; it begins when the first of them stops
  uint64_t outages_planned_ = 0;
};

}  // namespace rallypoint::node_sim
