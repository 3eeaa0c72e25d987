// AuthChanges builds auth commands for tests.
#pragma once

#include <string>

#include "storage/auth/auth_command.pb.h"
#include "storage/auth/policy.h"

namespace rallypoint::auth {

inline std::string test_secret() {
  return std::string(kSecretBytes, 's');
}

struct AuthChanges {
  AuthChanges& add_user(const std::string& name) {
    next().mutable_user_add()->set_name(name);
    return *this;
  }
  AuthChanges& delete_user(const std::string& name) {
    next().mutable_user_delete()->set_name(name);
    return *this;
  }
  AuthChanges& change_password(const std::string& name) {
    next().mutable_user_change_password()->set_name(name);
    return *this;
  }
  AuthChanges& add_role(const std::string& name) {
    next().mutable_role_add()->set_name(name);
    return *this;
  }
  AuthChanges& delete_role(const std::string& name) {
    next().mutable_role_delete()->set_role(name);
    return *this;
  }
  AuthChanges& grant_role(const std::string& user, const std::string& role) {
    auto& request = *next().mutable_user_grant_role();
    request.set_user(user);
    request.set_role(role);
    return *this;
  }
  AuthChanges& revoke_role(const std::string& user, const std::string& role) {
    auto& request = *next().mutable_user_revoke_role();
    request.set_name(user);
    request.set_role(role);
    return *this;
  }
  AuthChanges& grant(const std::string& role, Access access, const std::string& key,
                     const std::string& end = {}) {
    auto& request = *next().mutable_role_grant_permission();
    request.set_name(role);
    request.mutable_perm()->set_permtype(static_cast<authpb::Permission::Type>(access));
    request.mutable_perm()->set_key(key);
    request.mutable_perm()->set_range_end(end);
    return *this;
  }
  AuthChanges& revoke(const std::string& role, const std::string& key, const std::string& end = {}) {
    auto& request = *next().mutable_role_revoke_permission();
    request.set_role(role);
    request.set_key(key);
    request.set_range_end(end);
    return *this;
  }
  /// Adds a user who has a new role of the same name.
  AuthChanges& add_account(const std::string& name) {
    return add_user(name).add_role(name).grant_role(name, name);
  }
  AuthChanges& enable() {
    next().mutable_enable();
    return *this;
  }
  AuthChanges& disable() {
    next().mutable_disable();
    return *this;
  }
  pb::AuthChange& next() { return *command.add_changes(); }

  pb::AuthCommand command;
};

}  // namespace rallypoint::auth
