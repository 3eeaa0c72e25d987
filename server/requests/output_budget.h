// OutputBudget: counts the large messages that the node has made and that clients have not read yet, in total
// and by connection. The node makes no more of them for a connection that has no room.
//
// A message is counted until its last copy is destroyed, which server/rpc does when it is written or its call
// has ended. That may be on any thread, and after the counter is gone. The node loop calls the methods.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <utility>

#include "server/protocol/api.h"

namespace rallypoint::server {

using ConnectionKey = std::pair<ReplySink*, uint32_t>;
/// The low 20 bits of a token are the slot of the connection in its net loop (NetLoop::make_token).
inline ConnectionKey connection_of(const Call& call) {
  return {call.sink, static_cast<uint32_t>(call.token & 0xfffff)};
}

class OutputBudget {
 public:
  /// Smaller messages are not counted and never wait. The limits of server/rpc bound them.
  static constexpr size_t kCountedBytesMin = size_t{16} << 10;

  struct Limits {
    /// A connection with this much has no room. No more of it counts towards the total, so that one client
    /// with one huge answer does not stop the others.
    size_t connection_bytes_max = size_t{32} << 20;
    /// With this total only connections below `light_connection_bytes` have room.
    size_t total_bytes_max = size_t{96} << 20;
    size_t light_connection_bytes = size_t{2} << 20;
    /// Those have room until the total is higher by this much.
    size_t reserve_bytes = size_t{32} << 20;
  };
  explicit OutputBudget(const Limits& limits);

  /// `being_built`: what the message in question has taken so far.
  [[nodiscard]] bool has_room(const Call& call, size_t being_built = 0) const;
  /// Returns the same bytes, counted for the connection of the call while any copy of the result lives.
  [[nodiscard]] Bytes count(const Call& call, Bytes message);

 private:
  struct Counts;
  class Counted;
  std::shared_ptr<Counts> counts_;
};

}  // namespace rallypoint::server
