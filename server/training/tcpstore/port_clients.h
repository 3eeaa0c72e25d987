// PortClients counts the connections of one TCPStore port and numbers the periods in which it has any.
// Sessions report these periods to the worker store (rendezvous/store/store_ports.h).
//
// The thread of the port's net loop only.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>

#include "raft/base/units.h"
#include "rendezvous/store/store_ports.h"

namespace rallypoint::server::tcpstore {

class PortClients {
 public:
  /// Counts a connection and returns its period, which is at least 1.
  int64_t add() {
    if (connections_++ == 0) {
      ++period_;
      renewed_.reset();
    }
    return period_;
  }
  /// True if that was the last connection, and the port may be attached.
  bool remove() { return --connections_ == 0 && renewed_.has_value(); }
  /// True for the one caller that must send the next renewal.
  bool take_renewal(Instant now) {
    if (renewed_ && now - *renewed_ < rendezvous::kPortRenewal) return false;
    renewed_ = now;
    return true;
  }

 private:
  size_t connections_ = 0;
  int64_t period_ = 0;
  std::optional<Instant> renewed_;
};

}  // namespace rallypoint::server::tcpstore
