// Translates between the JSON of /v2/auth and the users and roles of the v3 API. Pure functions.
//
// The pattern "/a/*" is the range of keys with the prefix "/a/", and "/a" is that key alone.
// Lists contain objects, as in etcd 3.4. A single user has its roles as names, which all clients can read.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/status.h"
#include "storage/auth/auth_command.pb.h"
#include "storage/auth/policy.h"

namespace rallypoint::server::v2_auth {

struct Target {
  enum class Kind : uint8_t { kSwitch, kUser, kRole };
  Kind kind = Kind::kSwitch;
  std::string name;  ///< Empty for the list of all users or roles.
};

struct Plan {
  pb::AuthCommand command;
  std::optional<std::string> password;  ///< If there is one, the command needs set_hash().
  bool creates = false;
  std::vector<std::pair<std::string, std::string>> audited;  ///< What the body asks for, without a password.

  void set_hash(const std::string& hash);
};

Result<std::string> describe(const auth::Policy& policy, const Target& target);
Status plan_put(const auth::Policy& policy, const Target& target, std::string_view body, Plan& plan);
Status plan_delete(const auth::Policy& policy, const Target& target, Plan& plan);

}  // namespace rallypoint::server::v2_auth
