// LoadMeter: counts what clients and members ask of the node loop. SharedLoop decides by it how long to sleep
// between turns. Only the loop's thread may use it.
#pragma once

#include <cstdint>
#include <utility>
#include <variant>
#include <vector>

#include "raft/message.h"
#include "server/common/protocol/api.h"

namespace rallypoint::server {

class LoadMeter {
 public:
  /// Each request of a client counts in one field.
  struct Counts {
    uint64_t polls = 0;        ///< RallyCall::patient
    uint64_t rally_calls = 0;  ///< the other calls of rallypoint.v1
    uint64_t others = 0;
  };

  void count(const Request& request, Instant now) {
    const auto* call = std::get_if<RallyCall>(&request);
    if (call != nullptr && call->patient) {
      ++counts_.polls;
      return;
    }
    ++(call != nullptr ? counts_.rally_calls : counts_.others);
    last_demand_ = now;
  }
  void count(const raft::Message& message, Instant now) {
    if (const auto* heartbeat = std::get_if<raft::Heartbeat>(&message.body)) {
      // A heartbeat with a new number confirms a read for which a client waits.
      if (std::exchange(read_number_, heartbeat->round) != heartbeat->round) last_demand_ = now;
    } else if (!std::holds_alternative<raft::HeartbeatReply>(message.body)) {
      last_demand_ = now;
    }
  }

  /// Returns the requests since the last call.
  Counts take_counts() { return std::exchange(counts_, {}); }
  /// When something other than a poll or a plain heartbeat last arrived.
  [[nodiscard]] Instant last_demand() const { return last_demand_; }

 private:
  Counts counts_;
  Instant last_demand_;
  uint64_t read_number_ = 0;
};

}  // namespace rallypoint::server
