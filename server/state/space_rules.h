// SpaceRules: whether a write fits into the quotas of its prefixes and into the limits of the cluster.
// docs/operations/quotas.md states the same rules for users.
//
// It is a short-lived view of the state for one command. The state machine asks it just before it executes a
// write, so the rules are replicated: a change needs a new cluster version. Below version 5 everything fits.
// A check returns OK or ResourceExhausted. A write that adds nothing always fits.
//
// Members may differ in --quota-backend-bytes, so each command carries the limit of the member that took it.
#pragma once

#include <cstdint>
#include <span>
#include <string_view>

#include "server/state/state_machine.h"

namespace rallypoint::server {

inline constexpr const char* kFullDisksText =
    "rallypoint: database space exceeded: the disks of the members are full; 'rallypoint status' names them";

/// The oldest events of the v2 history go while it is larger. Since cluster version 5.
inline constexpr int64_t kV2HistoryBytesMax = 64 << 20;
/// A user other than root may hold one in so many of the leases of the cluster.
inline constexpr int64_t kLeaseShareDivisor = 2;

class SpaceRules {
 public:
  SpaceRules(const StateMachine& machine, const pb::Command& command);

  /// For the puts that one request is about to execute. Its deletes give no credit.
  [[nodiscard]] Status check_puts(std::span<const etcdserverpb::PutRequest* const> puts) const;
  [[nodiscard]] Status check_grant() const;
  /// Passes if the write fails for another reason.
  [[nodiscard]] Status check(const v2::WriteRequest& request) const;

 protected:
  /// The caller, unless it is root or authentication is off. Only such a user is kept out of a reserve.
  [[nodiscard]] const auth::User* restricted_user() const;

  const StateMachine& machine_;
  const bool is_in_force_;
  const auth::Caller caller_;
  const int64_t bytes_max_;  ///< of the v3 keys, of the v2 tree, and of the service
};

}  // namespace rallypoint::server
