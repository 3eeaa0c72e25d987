#include "server/lifecycle/migration/etcd_auth_import.h"

#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/byte_order.h"
#include "server/clients/auth/crypto.h"
#include "storage/auth/auth_command.pb.h"
#include "storage/auth/auth_row_keys.h"
#include "storage/auth/auth_rows.pb.h"
#include "storage/auth/auth_store.h"
#include "storage/backup/etcd_schema.h"

namespace rallypoint::server {
namespace {

/// etcd 3.4 accepts roles without a name and ranges without keys. They are left out.
Status add_etcd_role(std::string_view record, pb::AuthCommand& command) {
  authpb::Role role;
  if (!role.ParseFromString(std::string(record))) return Status::data_loss("a role of etcd's is malformed");
  if (role.name().empty()) return Status::ok();
  command.add_changes()->mutable_role_add()->set_name(role.name());
  // etcd may hold several entries for one range, and allows what any of them allows.
  std::map<std::pair<std::string, std::string>, authpb::Permission> by_range;
  for (const authpb::Permission& permission : role.keypermission()) {
    if (!auth::has_keys(permission.key(), permission.range_end())) continue;
    if (!authpb::Permission::Type_IsValid(permission.permtype())) continue;  // It allows nothing.
    authpb::Permission& sum =
        by_range.try_emplace({permission.key(), permission.range_end()}, permission).first->second;
    if (sum.permtype() != permission.permtype()) sum.set_permtype(authpb::Permission::READWRITE);
  }
  for (const auto& [range, permission] : by_range) {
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

/// Changes a row of the auth store in the two ways that no auth command can.
std::string complete_imported_row(const std::string& key, const std::string& value, uint64_t revision) {
  if (pb::AuthMeta meta; key == auth::kMetaRow && revision != 0 && meta.ParseFromString(value)) {
    meta.set_revision(revision);  // A JWT of an earlier revision must stay invalid.
    return meta.SerializeAsString();
  }
  if (pb::AuthUser user;
      key.starts_with(auth::kUserRows) && user.ParseFromString(value) && user.password_hash().empty()) {
    user.clear_secret();  // No token is valid then. The user can't log in anyway.
    return user.SerializeAsString();
  }
  return value;
}

}  // namespace

Result<bool> import_etcd_auth(const storage::EtcdDatabase& database, storage::WriteBatch& batch) {
  namespace schema = storage::etcd_schema;
  pb::AuthCommand command;
  command.set_allow_missing_role(true);
  uint64_t revision = 0;
  RALLY_RETURN_IF_ERROR(
      database.scan(schema::kRoles, [&](auto, auto record) { return add_etcd_role(record, command); }));
  RALLY_RETURN_IF_ERROR(
      database.scan(schema::kUsers, [&](auto, auto record) { return add_etcd_user(record, command); }));
  RALLY_RETURN_IF_ERROR(database.scan(schema::kAuth, [&](std::string_view key, std::string_view value) {
    if (key == schema::kAuthEnabled && value == "\1") command.add_changes()->mutable_enable();
    if (key != schema::kAuthRevision) return Status::ok();
    if (value.size() != 8) return Status::data_loss("the auth revision in etcd's database is malformed");
    revision = big_endian_at<uint64_t>(value);
    return Status::ok();
  }));
  auth::AuthStore store;
  if (command.changes().empty() && revision <= store.policy().revision) return false;

  // All members that restore this file need the same secret, so it can't be random. The founders of the
  // cluster replace its common part with a random one (server/lifecycle/recovery/refounding.cc).
  const std::string secret = crypto::sha256(std::to_string(revision) + ':' + command.SerializeAsString());
  if (const Status status = store.apply(command, secret); !status.is_ok())
    return Status::failed_precondition("can't import etcd's users and roles: " + status.message());
  storage::WriteBatch rows;
  store.collect_changes(rows);
  for (const auto& row : rows.operations())
    batch.put(row.key, complete_imported_row(row.key, row.value, revision));
  return store.policy().enabled;
}

}  // namespace rallypoint::server
