// Fleet: three real members and the agents of one run, in virtual time. At every step it checks the rule of
// the fence: when a member has applied the loss of an agent or a later round, that agent's workers do not
// run.
#pragma once

#include <array>
#include <deque>
#include <functional>

#include "tests/sim/liveness/agent.h"

namespace rallypoint::sim::live {

class Fleet {
 public:
  struct Options {
    size_t agents = 6;
    uint64_t seed = 1;
    size_t dead_addresses = 0;  ///< in each agent's endpoint list
    v1::RunConfig config = {};
  };
  struct Costs {
    uint64_t stops = 0;    ///< times that an agent ended its workers
    uint64_t freezes = 0;  ///< times that an agent froze them
    Duration longest_freeze;
  };

  /// Returns when all workers run.
  explicit Fleet(const Options& options);

  void run(Duration time);
  /// Returns the time that it took. The test fails after three virtual minutes.
  Duration run_until(const std::function<bool()>& condition);
  /// Since the last call.
  Costs take_costs();

  void crash(Port& port);
  /// As with SIGTERM: the member hands leadership over and answers its calls.
  void shut_down(Port& port);
  /// To cluster version 2.
  void downgrade();

  Port& leader();
  Port& any_member() { return ports[random.below(ports.size())]; }
  Duration up_to(Duration time) { return Duration::micros(static_cast<int64_t>(random.below(time.us))); }
  [[nodiscard]] Instant now() const { return nodes_.clock.now; }

  Random random;
  std::array<Port, 3> ports;
  std::deque<SimAgent> agents;

 private:
  void step();
  void check_fence(const Port& port);
  void check_older_rounds(const rendezvous::Run& run);

  server::TestNodes nodes_{{1, 2, 3}};
  std::vector<Instant> wake_times_;
  uint64_t newest_serial_ = 0;
  uint64_t checked_round_ = 0;
  bool has_violation_ = false;
};

}  // namespace rallypoint::sim::live
