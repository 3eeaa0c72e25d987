// Applies an auth command to a copy of a Policy, with etcd's rules and error texts. Private to storage/auth.
#pragma once

#include <string_view>

#include "raft/base/cluster_version.h"
#include "storage/auth/policy.h"

namespace rallypoint::pb {
class AuthCommand;
}

namespace rallypoint::auth {

// A change beyond these limits fails with ResourceExhausted. They are replicated rules.
inline constexpr size_t kUsersMax = 10'000;
inline constexpr size_t kRolesMax = 10'000;
inline constexpr size_t kPermissionsPerRoleMax = 10'000;

/// Returns the policy after the command, or the error of the first change that fails. Users and roles that
/// did not change keep their addresses. New principals get `secret`.
Result<Policy> edit_policy(const Policy& before, const pb::AuthCommand& command, std::string_view secret,
                           ClusterVersion version);

/// Computes User::rights where it is null, and points the principals to the current objects of their users.
void complete_policy(Policy& policy);

}  // namespace rallypoint::auth
