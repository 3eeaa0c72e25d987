// DivertedClients lists the addresses whose next gRPC connections get the member's SETTINGS frame late.
//
// etcd's Go client takes its endpoints in turn, and opens a failed stream of renewals again after 0.5 s. With
// two endpoints, a login or any other call in that pause gives the turn back to the same member, until the
// lease is lost. But gRPC picks only among connections that are ready. So a member that cannot renew closes
// the connection with GOAWAY, and answers the next one only after the stream has moved. Nothing but the
// address links the two connections, so other new connections from there wait too.
//
// All net loops share it. Thread safe.
#pragma once

#include <map>
#include <mutex>
#include <string>

#include "raft/base/units.h"

namespace rallypoint::server {

class DivertedClients {
 public:
  /// This covers the client's pause and a login at another member.
  static constexpr Duration kDelay = Duration::millis(1200);

  /// Each address stays for kDelay, which bounds the list.
  void add(const std::string& address, Instant now) {
    const std::scoped_lock lock(mutex_);
    std::erase_if(until_, [&](const auto& entry) { return entry.second <= now; });
    until_[address] = now + kDelay;
  }
  /// Returns the time at which a new connection from this address gets the settings. It may be in the past.
  [[nodiscard]] Instant greeting_time(const std::string& address) const {
    const std::scoped_lock lock(mutex_);
    const auto found = until_.find(address);
    return found == until_.end() ? Instant() : found->second;
  }

 private:
  mutable std::mutex mutex_;
  std::map<std::string, Instant> until_;
};

}  // namespace rallypoint::server
