// The changes of a Policy. They keep its principals, its indexes and its size in step, and check no rule.
#include "raft/base/yield.h"
#include "storage/auth/policy.h"
#include "storage/auth/rights_cache.h"

namespace rallypoint::auth {
namespace {

/// The tag and the length of a field in a row take less.
constexpr uint64_t kAuthFieldBytes = 8;

uint64_t row_bytes_of(const User& user) {
  return kAuthRowBytes + 2 * user.name.size() + user.password_hash.size();
}

uint64_t row_bytes_of(const std::string& name, const Role& role) {
  return kAuthRowBytes + 2 * name.size() + role.bytes;
}

uint64_t row_bytes_of(const KeyRange& range) {
  return 2 * kAuthFieldBytes + range.first.size() + range.second.size();
}

/// Returns the second parts of the pairs that begin with `first`.
template <class First, class Second>
std::vector<Second> paired_with(const SharedSet<std::pair<First, Second>>& index, const First& first) {
  std::vector<Second> found;
  for (auto it = index.lower_bound(std::pair(first, Second())); it != index.end() && it->first == first; ++it)
    found.push_back(it->second);
  return found;
}

}  // namespace

void Role::put(const KeyRange& range, Access access) {
  if (!permissions.contains(range)) bytes += row_bytes_of(range);
  permissions.put({range, access});
}

bool Role::erase(const KeyRange& range) {
  if (!permissions.erase(range)) return false;
  bytes -= row_bytes_of(range);
  return true;
}

void Policy::put_user(User changed) {
  if (const User* old = find_user(changed.name)) {
    row_bytes -= row_bytes_of(*old);
    if (old->login != changed.login) principals.erase(old->login);
  }
  row_bytes += row_bytes_of(changed);
  changed.is_root = changed.roles.contains(kRoot);
  if (changed.memo == nullptr) changed.memo = std::make_shared<RightsMemo>();
  const auto user = std::make_shared<const User>(std::move(changed));
  users.put({user->name, user});
  principals.put({user->id, {user, {}, {}}});
  principals.put({user->login, {user, {}, user->login_secret}});
  for (const Caller id : run_principals_of(*user)) {
    yield_point();
    const Principal& old = principals.at(id);
    principals.put({id, {user, old.run, old.secret}});
  }
}

void Policy::erase_user(const std::string& name) {
  const std::shared_ptr<const User> user = users.at(name);
  for (const Caller id : run_principals_of(*user)) erase_run_principal(id);
  for (const std::string& role : user->roles) {
    yield_point();
    holders.erase(std::pair(role, name));
    row_bytes -= kAuthFieldBytes + role.size();
  }
  row_bytes -= row_bytes_of(*user);
  principals.erase(user->id);
  principals.erase(user->login);
  users.erase(name);
}

void Policy::grant_role(const std::string& name, const std::string& role) {
  User user = *users.at(name);
  user.roles.put(role);
  put_user(std::move(user));
  holders.put({role, name});
  row_bytes += kAuthFieldBytes + role.size();
}

void Policy::revoke_role(const std::string& name, const std::string& role) {
  User user = *users.at(name);
  user.roles.erase(role);
  put_user(std::move(user));
  holders.erase(std::pair(role, name));
  row_bytes -= kAuthFieldBytes + role.size();
}

void Policy::put_role(const std::string& name, Role role) {
  if (const Role* old = find_role(name)) row_bytes -= row_bytes_of(name, *old);
  row_bytes += row_bytes_of(name, role);
  roles.put({name, std::make_shared<const Role>(std::move(role))});
}

void Policy::erase_role(const std::string& name) {
  row_bytes -= row_bytes_of(name, *roles.at(name));
  roles.erase(name);
}

void Policy::add_run_principal(Caller id, Principal principal) {
  runs_by_user.put({principal.user->id, id});
  runs_by_name.put({principal.run, id});
  principals.put({id, std::move(principal)});
}

void Policy::erase_run_principal(Caller id) {
  yield_point();
  const Principal* principal = find(id);
  if (principal == nullptr) return;
  runs_by_user.erase(std::pair(principal->user->id, id));
  runs_by_name.erase(std::pair(principal->run, id));
  principals.erase(id);
}

std::vector<std::string> Policy::holders_of(const std::string& role) const {
  return paired_with(holders, role);
}

std::vector<Caller> Policy::run_principals_of(const User& user) const {
  return paired_with(runs_by_user, user.id);
}

std::vector<Caller> Policy::principals_of_run(std::string_view run) const {
  return runs_by_name.empty() ? std::vector<Caller>() : paired_with(runs_by_name, std::string(run));
}

}  // namespace rallypoint::auth
