#include "server/startup/etcd_auth_import.h"

#include <openssl/rand.h>

#include <string>
#include <string_view>

#include "storage/auth/auth_command.pb.h"
#include "storage/auth/auth_store.h"

namespace rallypoint::server {
namespace {

/// etcd 3.4 accepts roles without a name and ranges without keys. They are left out.
Status add_etcd_role(std::string_view record, pb::AuthCommand& command) {
  authpb::Role role;
  if (!role.ParseFromString(std::string(record))) return Status::data_loss("a role of etcd's is malformed");
  if (role.name().empty()) return Status::ok();
  command.add_changes()->mutable_role_add()->set_name(role.name());
  for (const authpb::Permission& permission : role.keypermission()) {
    if (!auth::has_keys(permission.key(), permission.range_end())) continue;
    auto& grant = *command.add_changes()->mutable_role_grant_permission();
    grant.set_name(role.name());
    *grant.mutable_perm() = permission;
  }
  return Status::ok();
}

Status add_etcd_user(std::string_view record, pb::AuthCommand& command) {
  authpb::User user;
  if (!user.ParseFromString(std::string(record))) return Status::data_loss("a user of etcd's is malformed");
  auto& add = *command.add_changes()->mutable_user_add();
  add.set_name(user.name());
  add.set_hashedpassword(user.password());
  *add.mutable_options() = user.options();
  for (const std::string& role : user.roles()) {
    if (role.empty()) continue;
    auto& grant = *command.add_changes()->mutable_user_grant_role();
    grant.set_user(user.name());
    grant.set_role(role);
  }
  return Status::ok();
}

}  // namespace

Result<bool> import_etcd_auth(const storage::EtcdDatabase& database, storage::WriteBatch& batch) {
  pb::AuthCommand command;
  command.set_allow_missing_role(true);
  RALLY_RETURN_IF_ERROR(
      database.scan("authRoles", [&](auto, auto record) { return add_etcd_role(record, command); }));
  RALLY_RETURN_IF_ERROR(
      database.scan("authUsers", [&](auto, auto record) { return add_etcd_user(record, command); }));
  RALLY_RETURN_IF_ERROR(database.scan("auth", [&](std::string_view key, std::string_view value) {
    if (key == "authEnabled" && value == "\1") command.add_changes()->mutable_enable();
    return Status::ok();
  }));
  if (command.changes().empty()) return false;

  std::string secret(auth::kSecretBytes, '\0');
  if (RAND_bytes(reinterpret_cast<unsigned char*>(secret.data()), static_cast<int>(secret.size())) != 1)
    return Status::internal("the system provides no random bytes");
  auth::AuthStore store;
  if (const Status status = store.apply(command, secret); !status.is_ok())
    return Status::failed_precondition("can't import etcd's users and roles: " + status.message());
  store.collect_changes(batch);
  return store.policy().enabled;
}

}  // namespace rallypoint::server
