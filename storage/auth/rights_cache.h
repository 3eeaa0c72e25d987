// The rights of users, which are merged from their roles when a check first needs them. So a change of a role
// costs nothing for the users who hold it. Users with the same roles share the result. After grants, only
// the new permissions are added to the user's last rights.
//
// Thread safe, because all copies of a Policy share both classes. Private to storage/auth.
#pragma once

#include <map>
#include <memory>
#include <mutex>
#include <vector>

#include "storage/auth/policy.h"

namespace rallypoint::auth {

/// The last rights of one user. They are valid until a role or the user's set of roles changes.
struct RightsMemo {
  std::mutex mutex;
  Policy::Roles roles;
  SharedSet<std::string> held;
  std::shared_ptr<const Rights> rights;
};

class RightsCache {
 public:
  /// Returns the union of these roles. `earlier` may be any rights or null, and only saves work.
  std::shared_ptr<const Rights> union_of(const std::vector<std::shared_ptr<const Role>>& roles,
                                         const Rights* earlier);

 private:
  std::mutex mutex_;
  /// Rights keep their roles alive, so no address in the key of a living entry has been used again.
  std::map<std::vector<const Role*>, std::weak_ptr<const Rights>> by_roles_;
  /// The roles in all keys. When they have doubled, the entries that no user needs are dropped.
  size_t key_roles_ = 0;
  size_t key_roles_max_ = 0;
};

}  // namespace rallypoint::auth
