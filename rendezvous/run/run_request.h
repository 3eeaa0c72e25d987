// What may be asked of a run, and who asks: the rules of each request, the same for the service and the log.
//
// Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "rendezvous/kinds.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {

// InvalidArgument names the field, what it has and what is allowed.
Status validate(const v1::JoinRequest& request);
Status validate(const v1::WatchRequest& request);
Status validate(const v1::LeaveRequest& request);
Status validate(const v1::CloseRequest& request);
Status validate(const v1::ReopenRequest& request);
Status validate(const v1::ConfigureRequest& request);
Status validate(const v1::FailRequest& request);
Status validate(const v1::PromiseRequest& request);
Status validate(const v1::HealthRequest& request);
Status validate(const v1::DescribeRequest& request);
Status validate_text(const char* name, const std::string& text);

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
