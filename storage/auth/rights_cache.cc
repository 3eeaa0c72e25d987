#include "storage/auth/rights_cache.h"

#include "raft/base/yield.h"

namespace rallypoint::auth {
namespace {

using RoleList = std::vector<std::shared_ptr<const Role>>;

bool allows_all_of(const Role& role, const Role& earlier) {
  return earlier.permissions.all_unshared(role.permissions, [&](const auto& permission) {
    yield_point();
    const auto* kept = role.permissions.find(permission.first);
    return kept != nullptr && (kept->second == permission.second || kept->second == Access::kReadWrite);
  });
}

std::shared_ptr<const Rights> merge_roles(const RoleList& roles, const Rights* earlier) {
  // The earlier rights are a part of the new ones if each of their roles has a successor that allows as much.
  static const Role kEmpty;
  std::vector<const Role*> predecessors(roles.size(), &kEmpty);
  const RoleList no_roles;
  const RoleList& former = earlier == nullptr ? no_roles : earlier->roles;
  auto next = former.begin();
  for (size_t i = 0; i < roles.size() && next != former.end(); ++i)
    if (allows_all_of(*roles[i], **next)) predecessors[i] = next++->get();
  const bool has_only_grown = earlier != nullptr && next == former.end();

  auto rights =
      has_only_grown ? std::make_shared<Rights>(earlier->read, earlier->write) : std::make_shared<Rights>();
  rights->roles = roles;
  for (size_t i = 0; i < roles.size(); ++i)
    roles[i]->permissions.all_unshared((has_only_grown ? *predecessors[i] : kEmpty).permissions,
                                       [&](const auto& permission) {
                                         yield_point();
                                         const auto& [range, access] = permission;
                                         if (access != Access::kWrite)
                                           rights->read.add(range.first, range.second);
                                         if (access != Access::kRead)
                                           rights->write.add(range.first, range.second);
                                         return true;
                                       });
  return rights;
}

/// The user's roles that exist and allow something.
RoleList effective_roles(const Policy& policy, const User& user) {
  RoleList roles;
  for (const std::string& name : user.roles)
    if (const auto* role = policy.roles.find(name); role != nullptr && !role->second->permissions.empty())
      roles.push_back(role->second);
  return roles;
}

}  // namespace

std::shared_ptr<RightsCache> Policy::new_rights_cache() {
  return std::make_shared<RightsCache>();
}

std::shared_ptr<const Rights> RightsCache::union_of(const RoleList& roles, const Rights* earlier) {
  std::vector<const Role*> key;
  for (const auto& role : roles) key.push_back(role.get());
  std::unique_lock lock(mutex_);
  if (const auto it = by_roles_.find(key); it != by_roles_.end())
    if (auto rights = it->second.lock()) return rights;
  lock.unlock();
  std::shared_ptr<const Rights> rights = merge_roles(roles, earlier);
  lock.lock();
  if (key_roles_ > key_roles_max_) {
    std::erase_if(by_roles_, [](const auto& entry) { return entry.second.expired(); });
    key_roles_ = 0;
    for (const auto& [kept, unused] : by_roles_) key_roles_ += kept.size();
    key_roles_max_ = 2 * key_roles_;
  }
  key_roles_ += key.size();
  by_roles_[std::move(key)] = rights;
  return rights;
}

std::shared_ptr<const Rights> Policy::rights_of(const User& user) const {
  RightsMemo& memo = *user.memo;
  std::unique_lock lock(memo.mutex);
  std::shared_ptr<const Rights> rights = memo.rights;
  if (rights != nullptr && memo.roles.is_copy_of(roles) && memo.held.is_copy_of(user.roles)) return rights;
  lock.unlock();
  rights = rights_cache->union_of(effective_roles(*this, user), rights.get());
  lock.lock();
  memo.roles = roles;
  memo.held = user.roles;
  return memo.rights = std::move(rights);
}

bool Policy::has_same_rights(const User& user, const Policy& other, const User& other_user) const {
  if (user.roles.is_copy_of(other_user.roles) && roles.is_copy_of(other.roles)) return true;
  return user.is_root == other_user.is_root &&
         effective_roles(*this, user) == effective_roles(other, other_user);
}

}  // namespace rallypoint::auth
