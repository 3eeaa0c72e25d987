// Site: what the parts of a run with an operator share, besides the World. Machine K is named nK, and the
// network delivers to it whatever is sent to a URL with that name. It refuses that unless the URL has its
// present port. The last machine only runs clones.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "tests/sim/node/world.h"

namespace rallypoint::node_sim::operators {

class Checker;
class Links;
class Machine;

inline constexpr size_t kServers = 5;
inline constexpr size_t kCloneMachine = kServers;
inline constexpr size_t kMachines = kServers + 1;
inline constexpr uint16_t kFirstPeerPort = 2380;

inline std::string name_of(size_t machine) {
  return "n" + std::to_string(machine + 1);
}
/// Takes a name or a URL.
inline size_t machine_of(const std::string& text) {
  return static_cast<size_t>(text.at(text.find('n') + 1) - '1');
}
inline bool mentions(const std::string& text, std::string_view part) {
  return text.find(part) != std::string::npos;
}

struct Site {
  World& world;
  Checker* checker = nullptr;
  std::vector<std::unique_ptr<Machine>> machines;
  std::vector<std::weak_ptr<Links>> ports{kMachines};  ///< by machine; empty while its peer port is closed
  std::function<void(size_t machine)> on_vote = [](size_t) {};  ///< before it is sent
  std::optional<Instant> connected_since = Instant();           ///< empty while the network is cut
  std::vector<uint16_t> port_numbers = std::vector<uint16_t>(kMachines, kFirstPeerPort);  ///< by machine

  [[nodiscard]] std::string address_of(size_t machine) const {
    return name_of(machine) + ":" + std::to_string(port_numbers[machine]);
  }
  /// Takes an address or a URL. Returns null if nobody listens there.
  [[nodiscard]] std::shared_ptr<Links> port_at(const std::string& text) const {
    const size_t machine = machine_of(text);
    return text.ends_with(address_of(machine)) ? ports[machine].lock() : nullptr;
  }

  template <class... Parts>
  void say(size_t machine, const Parts&... parts) const {
    world.trace.say(NodeId(machine + 1), parts...);
  }
};

/// What this mode adds to node_sim::property.
namespace rule {
inline constexpr const char* kFounders = "a cluster is founded by all founders of the options";
inline constexpr const char* kRecovered = "a recovered cluster has all that its survivor had applied";
inline constexpr const char* kProvenCopy =
    "a directory is set aside exactly if it is proved to be an older copy";
inline constexpr const char* kChanges = "the membership changes only for a request or the wanted size";
inline constexpr const char* kQuorum = "no change of the membership costs the quorum";
inline constexpr const char* kSurvives = "a cluster that has a quorum of its directories leads again";
inline constexpr const char* kGivesWay = "a clone and a replaced cluster without a leader stop by themselves";
inline constexpr const char* kKeepsServing = "no other cluster stops a member that has a leader";
inline constexpr const char* kRivals = "two clusters that take writes report each other";
inline constexpr const char* kDrill = "a drill calls no former peer";
inline constexpr const char* kAside = "data moves aside only for a leader, and the last copy is kept";
inline constexpr const char* kOneRecovery = "of survivors that reach each other, only one recovers";
inline constexpr const char* kNewestBackup = "no founder has a newer backup than the one that is restored";
}  // namespace rule

}  // namespace rallypoint::node_sim::operators
