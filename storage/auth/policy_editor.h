// Applies an auth command to a copy of a Policy, with etcd's rules and error texts. Private to storage/auth.
#pragma once

#include <set>
#include <string>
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

struct PolicyEdit {
  Policy policy;
  std::set<std::string> users;      ///< those that were added, changed or deleted
  std::set<std::string> roles;      ///< likewise
  std::set<Caller> run_principals;  ///< those that were deleted, or whose user has a new password
};

/// Returns the policy after the command, or the error of the first change that fails. New principals get
/// `secret`.
Result<PolicyEdit> edit_policy(const Policy& before, const pb::AuthCommand& command, std::string_view secret,
                               ClusterVersion version);

}  // namespace rallypoint::auth
