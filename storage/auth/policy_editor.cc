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
  PolicyEditor(PolicyEdit& edit, std::string_view secret, const pb::AuthCommand& command,
               ClusterVersion version)
      : edit_(edit), policy_(edit.policy), secret_(secret), command_(command), version_(version) {}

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
    const Caller id = policy_.new_id(), login = policy_.new_id();
    const std::string hash = request.options().no_password() ? "" : request.hashedpassword();
    policy_.put_user({request.name(), hash, id, login, secret_});
    return user_changed(request.name());
  }

  Status delete_user(const std::string& name) {
    if (policy_.enabled && name == kRoot) return invalid_management();
    const User* user = policy_.find_user(name);
    if (user == nullptr) return user_not_found();
    for (const Caller id : policy_.run_principals_of(*user)) edit_.run_principals.insert(id);
    policy_.erase_user(name);
    return user_changed(name);
  }

  Status change_password(const etcdserverpb::AuthUserChangePasswordRequest& request) {
    const User* old = policy_.find_user(request.name());
    if (old == nullptr) return user_not_found();
    const bool is_first_password = old->password_hash.empty() && !request.hashedpassword().empty();
    if (version_ >= since::kCertificateUsers && is_first_password && !command_.is_from_file())
      return Status::failed_precondition(
          "rallypoint: this user was added with --no-password and can only use a certificate; to give it a "
          "password, delete it and add it again");
    User user = *old;
    user.password_hash = request.hashedpassword();
    user.login = policy_.new_id();
    user.login_secret = secret_;
    for (const Caller id : policy_.run_principals_of(user)) edit_.run_principals.insert(id);
    policy_.put_user(std::move(user));
    return user_changed(request.name());
  }

  Status grant_role(const std::string& name, const std::string& role) {
    const User* user = policy_.find_user(name);
    if (user == nullptr) return user_not_found();
    if (role != kRoot && !policy_.roles.contains(role) && !command_.allow_missing_role())
      return role_not_found();
    RALLY_RETURN_IF_ERROR(check_name("role", role));
    if (user->roles.contains(role)) return Status::ok();
    if (user->roles.size() >= kRolesMax) return limit_reached(kRolesMax, "roles");
    policy_.grant_role(name, role);
    return user_changed(name);
  }

  Status revoke_role(const std::string& name, const std::string& role) {
    if (policy_.enabled && name == kRoot && role == kRoot) return invalid_management();
    const User* user = policy_.find_user(name);
    if (user == nullptr) return user_not_found();
    if (!user->roles.contains(role)) return Status::of(Reason::kRoleNotGranted);
    policy_.revoke_role(name, role);
    return user_changed(name);
  }

  Status add_role(const std::string& name) {
    RALLY_RETURN_IF_ERROR(check_name("role", name));
    if (policy_.roles.contains(name)) return Status::of(Reason::kRoleExists);
    if (policy_.roles.size() >= kRolesMax) return limit_reached(kRolesMax, "roles");
    policy_.put_role(name, {});
    return role_changed(name);
  }

  Status delete_role(const std::string& role) {
    if (policy_.enabled && role == kRoot) return invalid_management();
    if (!policy_.roles.contains(role)) return role_not_found();
    policy_.erase_role(role);
    for (const std::string& name : policy_.holders_of(role)) {
      yield_point();
      policy_.revoke_role(name, role);
      edit_.users.insert(name);
    }
    return role_changed(role);
  }

  Status grant_permission(const etcdserverpb::AuthRoleGrantPermissionRequest& request) {
    if (!request.has_perm()) return Status::invalid_argument("etcdserver: permission not given");
    const authpb::Permission& permission = request.perm();
    if (!has_keys(permission.key(), permission.range_end()) ||
        !authpb::Permission::Type_IsValid(permission.permtype()))
      return invalid_management();
    return put_permission(request.name(), {permission.key(), permission.range_end()},
                          static_cast<Access>(permission.permtype()));
  }

  Status revoke_permission(const etcdserverpb::AuthRoleRevokePermissionRequest& request) {
    return erase_permission(request.role(), {request.key(), request.range_end()});
  }

  /// Other changes may have come between the request and this entry, and they must stay in force.
  Status change_bits(const pb::AuthChange& change) {
    const bool is_grant = change.has_role_grant_permission();
    const auto& grant = change.role_grant_permission();
    const auto& revoke = change.role_revoke_permission();
    const std::pair range = is_grant ? std::pair(grant.perm().key(), grant.perm().range_end())
                                     : std::pair(revoke.key(), revoke.range_end());
    const std::string& name = is_grant ? grant.name() : revoke.role();
    const Role* role = policy_.find_role(name);
    if (role == nullptr) return role_not_found();
    const auto* held = role->permissions.find(range);
    const uint32_t held_bits = held == nullptr ? 0 : static_cast<uint32_t>(held->second) + 1;
    const uint32_t bits = (held_bits | change.granted_bits()) & ~change.revoked_bits() & 3;
    if (bits == 0) return erase_permission(name, range);
    if (!has_keys(range.first, range.second)) return invalid_management();
    return put_permission(name, range, static_cast<Access>(bits - 1));
  }

  Status put_permission(const std::string& name, const KeyRange& range, Access access) {
    if (!policy_.roles.contains(name)) return role_not_found();
    Role role = *policy_.roles.at(name);
    role.put(range, access);
    if (role.permissions.size() > kPermissionsPerRoleMax)
      return limit_reached(kPermissionsPerRoleMax, "permissions per role");
    policy_.put_role(name, std::move(role));
    return role_changed(name);
  }

  Status erase_permission(const std::string& name, const KeyRange& range) {
    if (!policy_.roles.contains(name)) return role_not_found();
    Role role = *policy_.roles.at(name);
    if (!role.erase(range)) return Status::of(Reason::kPermissionNotGranted);
    policy_.put_role(name, std::move(role));
    return role_changed(name);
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
    size_t count = 0;
    for (const Caller id : candidates_of(request)) {
      const Principal* principal = policy_.find(id);
      if (principal == nullptr || !principal->is_of(request.run(), request.user())) continue;
      policy_.erase_run_principal(id);
      edit_.run_principals.insert(id);
      ++count;
    }
    return count != 0
               ? Status::ok()
               : Status::not_found("rallypoint: no token matches; `rallypoint token list` shows the tokens");
  }

  /// The principals that match the most selective field of the request.
  [[nodiscard]] std::vector<Caller> candidates_of(const pb::RevokeRunTokens& request) const {
    if (request.id() != 0) return {Caller{request.id()}};
    if (!request.run().empty()) return policy_.principals_of_run(request.run());
    const User* user = policy_.find_user(request.user());
    return user == nullptr ? std::vector<Caller>() : policy_.run_principals_of(*user);
  }

  Status user_changed(const std::string& name) {
    edit_.users.insert(name);
    return count_revision();
  }

  Status role_changed(const std::string& name) {
    edit_.roles.insert(name);
    return count_revision();
  }

  Status count_revision() {
    ++policy_.revision;
    return Status::ok();
  }

  PolicyEdit& edit_;
  Policy& policy_;
  std::string secret_;
  const pb::AuthCommand& command_;
  ClusterVersion version_;
};

}  // namespace

Result<PolicyEdit> edit_policy(const Policy& before, const pb::AuthCommand& command, std::string_view secret,
                               ClusterVersion version) {
  PolicyEdit edit;
  edit.policy = before;
  PolicyEditor editor(edit, secret, command, version);
  for (const pb::AuthChange& change : command.changes()) {
    yield_point();
    RALLY_RETURN_IF_ERROR(editor.apply(change));
  }
  return edit;
}

}  // namespace rallypoint::auth
