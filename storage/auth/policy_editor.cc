#include "storage/auth/policy_editor.h"

#include "raft/base/reason.h"
#include "raft/base/yield.h"
#include "storage/auth/auth_command.pb.h"

namespace rallypoint::auth {
namespace {

Status user_not_found() {
  return Status::of(Reason::kUserNotFound);
}
Status role_not_found() {
  return Status::of(Reason::kRoleNotFound);
}
Status invalid_management() {
  return Status::of(Reason::kInvalidAuthManagement);
}

Status limit_reached(size_t limit, const std::string& things) {
  return Status::resource_exhausted("rallypoint: the limit of " + std::to_string(limit) + " " + things +
                                    " is reached");
}

Status check_name(const std::string& kind, const std::string& name) {
  if (name.empty() && kind == "user") return Status::of(Reason::kUserEmpty);
  if (name.empty()) return Status::invalid_argument("etcdserver: " + kind + " name is empty");
  if (name.size() <= kNameBytesMax) return Status::ok();
  return Status::invalid_argument("rallypoint: the " + kind + " name has " + std::to_string(name.size()) +
                                  " bytes; at most " + std::to_string(kNameBytesMax) + " are allowed");
}

class PolicyEditor {
 public:
  PolicyEditor(Policy& policy, std::string_view secret, const pb::AuthCommand& command,
               ClusterVersion version)
      : policy_(policy), secret_(secret), command_(command), version_(version) {}

  Status apply(const pb::AuthChange& change) {
    if (version_ >= since::kPermissionBits && (change.granted_bits() | change.revoked_bits()) != 0)
      return change_bits(change);
    switch (change.change_case()) {
      case pb::AuthChange::kEnable:
        return enable();
      case pb::AuthChange::kDisable:
        return disable();
      case pb::AuthChange::kUserAdd:
        return add_user(change.user_add());
      case pb::AuthChange::kUserDelete:
        return delete_user(change.user_delete().name());
      case pb::AuthChange::kUserChangePassword:
        return change_password(change.user_change_password());
      case pb::AuthChange::kUserGrantRole:
        return grant_role(change.user_grant_role().user(), change.user_grant_role().role());
      case pb::AuthChange::kUserRevokeRole:
        return revoke_role(change.user_revoke_role().name(), change.user_revoke_role().role());
      case pb::AuthChange::kRoleAdd:
        return add_role(change.role_add().name());
      case pb::AuthChange::kRoleDelete:
        return delete_role(change.role_delete().role());
      case pb::AuthChange::kRoleGrantPermission:
        return grant_permission(change.role_grant_permission());
      case pb::AuthChange::kRoleRevokePermission:
        return revoke_permission(change.role_revoke_permission());
      case pb::AuthChange::kRevokeRunTokens:
        return revoke_run_tokens(change.revoke_run_tokens());
      case pb::AuthChange::CHANGE_NOT_SET:
        break;
    }
    return invalid_management();
  }

 private:
  /// As in etcd, enabling does not count as a revision, but disabling does.
  Status enable() {
    if (policy_.enabled) return Status::ok();
    const User* root = policy_.find_user(kRoot);
    if (root == nullptr) return Status::of(Reason::kNoRootUser);
    if (!root->roles.contains(kRoot)) return Status::of(Reason::kNoRootRole);
    policy_.enabled = true;
    policy_.secret = secret_;
    return Status::ok();
  }

  Status disable() { return std::exchange(policy_.enabled, false) ? count_revision() : Status::ok(); }

  Status add_user(const etcdserverpb::AuthUserAddRequest& request) {
    RALLY_RETURN_IF_ERROR(check_name("user", request.name()));
    if (policy_.users.contains(request.name())) return Status::of(Reason::kUserExists);
    if (policy_.users.size() >= kUsersMax) return limit_reached(kUsersMax, "users");
    const auto user = std::make_shared<User>();
    user->name = request.name();
    if (!request.options().no_password()) user->password_hash = request.hashedpassword();
    user->id = policy_.add_principal({user, {}, {}});
    user->login = policy_.add_principal({user, {}, secret_});
    policy_.users[user->name] = user;
    return count_revision();
  }

  Status delete_user(const std::string& name) {
    if (policy_.enabled && name == kRoot) return invalid_management();
    if (policy_.users.erase(name) == 0) return user_not_found();
    std::erase_if(policy_.principals, [&](const auto& entry) { return entry.second.user->name == name; });
    return count_revision();
  }

  Status change_password(const etcdserverpb::AuthUserChangePasswordRequest& request) {
    const auto user = edit_user(request.name());
    if (!user) return user_not_found();
    const bool is_first_password = user->password_hash.empty() && !request.hashedpassword().empty();
    if (version_ >= since::kCertificateUsers && is_first_password && !command_.is_from_file())
      return Status::failed_precondition(
          "rallypoint: this user was added with --no-password and can only use a certificate; to give it a "
          "password, delete it and add it again");
    user->password_hash = request.hashedpassword();
    policy_.principals.erase(user->login);
    user->login = policy_.add_principal({user, {}, secret_});
    return count_revision();
  }

  Status grant_role(const std::string& name, const std::string& role) {
    const auto user = edit_user(name);
    if (!user) return user_not_found();
    if (role != kRoot && !policy_.roles.contains(role) && !command_.allow_missing_role())
      return role_not_found();
    RALLY_RETURN_IF_ERROR(check_name("role", role));
    if (!user->roles.insert(role).second) return Status::ok();
    return user->roles.size() > kRolesMax ? limit_reached(kRolesMax, "roles") : count_revision();
  }

  Status revoke_role(const std::string& name, const std::string& role) {
    if (policy_.enabled && name == kRoot && role == kRoot) return invalid_management();
    const auto user = edit_user(name);
    if (!user) return user_not_found();
    if (user->roles.erase(role) == 0) return Status::of(Reason::kRoleNotGranted);
    return count_revision();
  }

  Status add_role(const std::string& name) {
    RALLY_RETURN_IF_ERROR(check_name("role", name));
    if (policy_.roles.contains(name)) return Status::of(Reason::kRoleExists);
    if (policy_.roles.size() >= kRolesMax) return limit_reached(kRolesMax, "roles");
    policy_.roles[name] = std::make_shared<Role>();
    return count_revision();
  }

  Status delete_role(const std::string& role) {
    if (policy_.enabled && role == kRoot) return invalid_management();
    if (policy_.roles.erase(role) == 0) return role_not_found();
    for (const auto& [name, user] : policy_.users)
      if (user->roles.contains(role)) edit_user(name)->roles.erase(role);
    return count_revision();
  }

  Status grant_permission(const etcdserverpb::AuthRoleGrantPermissionRequest& request) {
    if (!request.has_perm()) return Status::invalid_argument("etcdserver: permission not given");
    const authpb::Permission& permission = request.perm();
    if (!has_keys(permission.key(), permission.range_end()) ||
        !authpb::Permission::Type_IsValid(permission.permtype()))
      return invalid_management();
    const auto role = edit_role(request.name());
    if (!role) return role_not_found();
    return put_permission(*role, {permission.key(), permission.range_end()},
                          static_cast<Access>(permission.permtype()));
  }

  Status revoke_permission(const etcdserverpb::AuthRoleRevokePermissionRequest& request) {
    const auto role = edit_role(request.role());
    if (!role) return role_not_found();
    return erase_permission(*role, {request.key(), request.range_end()});
  }

  /// Other changes may have come between the request and this entry, and they must stay in force.
  Status change_bits(const pb::AuthChange& change) {
    const bool is_grant = change.has_role_grant_permission();
    const auto& grant = change.role_grant_permission();
    const auto& revoke = change.role_revoke_permission();
    const std::pair range = is_grant ? std::pair(grant.perm().key(), grant.perm().range_end())
                                     : std::pair(revoke.key(), revoke.range_end());
    const auto role = edit_role(is_grant ? grant.name() : revoke.role());
    if (!role) return role_not_found();
    const auto held = role->permissions.find(range);
    const uint32_t held_bits = held == role->permissions.end() ? 0 : static_cast<uint32_t>(held->second) + 1;
    const uint32_t bits = (held_bits | change.granted_bits()) & ~change.revoked_bits() & 3;
    if (bits == 0) return erase_permission(*role, range);
    if (!has_keys(range.first, range.second)) return invalid_management();
    return put_permission(*role, range, static_cast<Access>(bits - 1));
  }

  Status put_permission(Role& role, const std::pair<std::string, std::string>& range, Access access) {
    role.permissions[range] = access;
    if (role.permissions.size() > kPermissionsPerRoleMax)
      return limit_reached(kPermissionsPerRoleMax, "permissions per role");
    return count_revision();
  }

  Status erase_permission(Role& role, const std::pair<std::string, std::string>& range) {
    if (role.permissions.erase(range) == 0) return Status::of(Reason::kPermissionNotGranted);
    return count_revision();
  }

  /// It does not count as a revision, which would end the JWTs of other services.
  Status revoke_run_tokens(const pb::RevokeRunTokens& request) {
    // Older members do not know the change, and keep an answer with this code.
    if (version_ < since::kEndingRunTokens)
      return Status::invalid_argument(
                 "rallypoint: revoking tokens needs cluster version 5.0, but the cluster has " +
                 text_of(version_) + "; start all members with this release, and cancel any downgrade")
          .with_reason(Reason::kClusterVersionTooLow);
    if (request.run().empty() && request.user().empty() && request.id() == 0)
      return Status::invalid_argument("rallypoint: name the run, the user or the id of the tokens to revoke");
    const size_t count = std::erase_if(policy_.principals, [&](const auto& entry) {
      return (request.id() == 0 || entry.first == Caller{request.id()}) &&
             entry.second.is_of(request.run(), request.user());
    });
    return count != 0
               ? Status::ok()
               : Status::not_found("rallypoint: no token matches; `rallypoint token list` shows the tokens");
  }

  /// Returns an object that no older policy shares, or null if there is none of that name.
  template <class T>
  std::shared_ptr<T> unshare(std::map<std::string, std::shared_ptr<const T>, std::less<>>& objects,
                             const std::string& name) {
    const auto it = objects.find(name);
    if (it == objects.end()) return nullptr;
    if (!copies_.contains(it->second.get())) {
      it->second = std::make_shared<T>(*it->second);
      copies_.insert(it->second.get());
    }
    return std::const_pointer_cast<T>(it->second);
  }

  std::shared_ptr<User> edit_user(const std::string& name) {
    auto user = unshare(policy_.users, name);
    if (user) user->rights = nullptr;
    return user;
  }

  std::shared_ptr<Role> edit_role(const std::string& role) {
    for (const auto& [name, user] : policy_.users)
      if (user->rights && user->roles.contains(role)) edit_user(name);
    return unshare(policy_.roles, role);
  }

  Status count_revision() {
    ++policy_.revision;
    return Status::ok();
  }

  Policy& policy_;
  std::string secret_;
  const pb::AuthCommand& command_;
  ClusterVersion version_;
  std::set<const void*> copies_;  ///< made by unshare()
};

std::shared_ptr<const Rights> merge_roles(const Policy& policy, const User& user) {
  auto rights = std::make_shared<Rights>();
  rights->is_root = user.roles.contains(kRoot);
  for (const std::string& name : user.roles) {
    yield_point();
    const auto role = policy.roles.find(name);
    if (role == policy.roles.end()) continue;
    for (const auto& [range, access] : role->second->permissions) {
      if (access != Access::kWrite) rights->read.add(range.first, range.second);
      if (access != Access::kRead) rights->write.add(range.first, range.second);
    }
  }
  return rights;
}

}  // namespace

Result<Policy> edit_policy(const Policy& before, const pb::AuthCommand& command, std::string_view secret,
                           ClusterVersion version) {
  Policy after = before;
  PolicyEditor editor(after, secret, command, version);
  for (const pb::AuthChange& change : command.changes()) {
    yield_point();
    RALLY_RETURN_IF_ERROR(editor.apply(change));
  }
  complete_policy(after);
  return after;
}

void complete_policy(Policy& policy) {
  std::map<decltype(User::roles), std::shared_ptr<const Rights>> rights_of_roles;
  for (const auto& [name, user] : policy.users)
    if (user->rights) rights_of_roles.try_emplace(user->roles, user->rights);
  for (auto& [name, user] : policy.users) {
    if (user->rights) continue;
    std::shared_ptr<const Rights>& rights = rights_of_roles[user->roles];
    if (!rights) rights = merge_roles(policy, *user);
    auto completed = std::make_shared<User>(*user);
    completed->rights = rights;
    user = std::move(completed);
  }
  for (auto& [id, principal] : policy.principals) principal.user = policy.users.at(principal.user->name);
}

}  // namespace rallypoint::auth
