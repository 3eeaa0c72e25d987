// Many machines' agents in one process, each with its own channel, membership and TCPStore port, as the torchrun plug-in has
// them (client/). The simulated ranks of rendezvous_tcpstore.h talk to these ports.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

namespace rallypoint::bench {

class Agents {
 public:
  /// For a run whose agents are spread over several processes.
  struct Part {
    size_t first = 0;       ///< the number of the first agent of this process
    size_t total = 0;       ///< of all processes; 0 = this is the only one
    std::string host = {};  ///< as in TcpStoreProxy::Settings
  };

  /// Each may use any of the members, on loopback. Returns when all have met in one round of `run`.
  Agents(const std::vector<uint16_t>& members, const std::string& run, size_t count, const Part& part);
  Agents(const std::vector<uint16_t>& members, const std::string& run, size_t count) : Agents(members, run, count, Part()) {}
  ~Agents();
  Agents(const Agents&) = delete;
  Agents& operator=(const Agents&) = delete;

  /// Of the agents' TCPStores, in turn.
  [[nodiscard]] std::vector<uint16_t> ports() const;

 private:
  struct Parts;
  std::unique_ptr<Parts> parts_;
};

}  // namespace rallypoint::bench
