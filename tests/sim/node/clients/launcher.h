// Launcher: somebody who starts the agents of a run again and again, with another command line each time,
// before the run has found the old agents gone. Between two launches one node goes through some rounds alone,
// so that the run forgets the others.
#pragma once

#include <map>
#include <string>

#include "rendezvous/methods.h"
#include "rendezvous/rendezvous.pb.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/clients/agent.h"

namespace rallypoint::node_sim {

class Launcher {
 public:
  explicit Launcher(World& world) : world_(world) {}
  void start() { begin(); }

 private:
  /// Both end after a time, also if their rounds do not come.
  void begin();
  void launch();
  /// All agents leave or die, and `next` follows.
  void stop_after(Duration time, void (Launcher::*next)());
  void go_alone(uint64_t rounds, uint64_t after_round);
  using Seated = std::function<void(const rallypoint::v1::JoinResponse& response)>;
  void join(const std::string& node, uint32_t nodes, bool take_over, uint64_t after_round, Seated seated);
  void tell(rendezvous::Kind kind, const google::protobuf::Message& message);

  struct Present {
    uint64_t incarnation = 0;
    uint64_t call = 0;
  };
  World& world_;
  Gathering gathering_;
  std::map<std::string, Present> agents_;
  uint64_t epoch_ = 0;  ///< counts phases: what was planned before is void
};

}  // namespace rallypoint::node_sim
