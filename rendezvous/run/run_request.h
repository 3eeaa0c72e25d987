// What may be asked of a run, and who asks: the rules of each request, the same for the service and the log.
//
// Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "rendezvous/methods.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {

/// The limit of a text in a request. rendezvous/methods.h declares the checks of whole requests.
Status validate_text(const char* name, const std::string& text);

/// True if the right to read the run is enough for it. The watch of an agent is also its heartbeat.
inline bool only_reads(const v1::WatchRequest& request) {
  return request.node().empty();
}

/// One agent: a node of a run, as long as its process lives.
struct AgentId {
  std::string run;
  std::string node;
  uint64_t incarnation = 0;
  bool operator==(const AgentId&) const = default;
  /// As one string, and back; nullopt = it is none.
  [[nodiscard]] std::string key() const;
  static std::optional<AgentId> of_key(std::string_view key);
};

/// Whose life the call vouches for while it is held: Join and Watch of a node; nullopt = nobody's.
std::optional<AgentId> agent_of(Kind kind, std::string_view request);

}  // namespace rallypoint::rendezvous
