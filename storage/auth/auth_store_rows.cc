// How the AuthStore reads and writes its rows.
#include "raft/base/crc32c.h"
#include "storage/auth/auth_row_keys.h"
#include "storage/auth/auth_rows.pb.h"
#include "storage/auth/auth_store.h"
#include "storage/auth/policy_editor.h"
#include "storage/etcd_api/auth.pb.h"

namespace rallypoint::auth {
namespace {

std::string encode_role(const std::string& name, const Role& role) {
  authpb::Role row;
  row.set_name(name);
  for (const auto& [range, access] : role.permissions) {
    authpb::Permission& permission = *row.add_keypermission();
    permission.set_permtype(static_cast<authpb::Permission::Type>(access));
    permission.set_key(range.first);
    permission.set_range_end(range.second);
  }
  return row.SerializeAsString();
}

std::string encode_user(const User& user, const Policy& policy) {
  pb::AuthUser row;
  row.set_name(user.name);
  row.set_password_hash(user.password_hash);
  for (const std::string& role : user.roles) row.add_roles(role);
  row.set_id(static_cast<uint64_t>(user.id));
  row.set_login(static_cast<uint64_t>(user.login));
  row.set_secret(policy.principals.at(user.login).secret);
  return row.SerializeAsString();
}

}  // namespace

Status AuthStore::load(const storage::EngineView& view) {
  bool is_intact = true;
  RALLY_RETURN_IF_ERROR(view.scan(kRowsBegin, kRowsEnd, [&](std::string_view key, std::string_view bytes) {
    const std::string value(bytes);
    hash_row(std::string(key), value);
    is_intact = (key == kMetaRow && load_meta(value)) || (key.starts_with(kRoleRows) && load_role(value)) ||
                (key.starts_with(kUserRows) && load_user(value)) ||
                (key.starts_with(kRunPrincipalRows) && load_run_principal(value));
    return is_intact;
  }));
  // Without the meta row, authentication would be off.
  if (!is_intact || (!row_hashes_.empty() && policy_.serial == 0))
    return Status::data_loss("a row of the users and roles is malformed or missing");
  complete_policy(policy_);
  return Status::ok();
}

bool AuthStore::load_meta(const std::string& value) {
  pb::AuthMeta row;
  if (!row.ParseFromString(value) || Caller{row.next_principal()} < Caller::kFirstPrincipal) return false;
  policy_.enabled = row.enabled();
  policy_.revision = row.revision();
  policy_.serial = row.serial();
  policy_.secret = row.secret();
  policy_.next_principal = row.next_principal();
  return true;
}

bool AuthStore::load_role(const std::string& value) {
  authpb::Role row;
  if (!row.ParseFromString(value)) return false;
  auto role = std::make_shared<Role>();
  for (const authpb::Permission& permission : row.keypermission()) {
    if (!authpb::Permission::Type_IsValid(permission.permtype())) return false;
    role->permissions[{permission.key(), permission.range_end()}] =
        static_cast<Access>(permission.permtype());
  }
  policy_.roles[row.name()] = std::move(role);
  return true;
}

bool AuthStore::load_user(const std::string& value) {
  pb::AuthUser row;
  if (!row.ParseFromString(value) || Caller{row.id()} < Caller::kFirstPrincipal || row.login() <= row.id())
    return false;
  const auto user = std::make_shared<User>(User{row.name(),
                                                row.password_hash(),
                                                {row.roles().begin(), row.roles().end()},
                                                Caller{row.id()},
                                                Caller{row.login()}});
  policy_.users[user->name] = user;
  policy_.principals[user->id] = {user, {}, {}};
  policy_.principals[user->login] = {user, {}, row.secret()};
  return true;
}

bool AuthStore::load_run_principal(const std::string& value) {
  pb::RunPrincipal row;
  if (!row.ParseFromString(value) || row.run().empty() || row.id() <= row.user()) return false;
  const Principal* owner = policy_.find(Caller{row.user()});
  if (owner == nullptr) return false;
  policy_.principals[Caller{row.id()}] = {owner->user, row.run(), row.secret()};
  track(Caller{row.id()},
        {row.run(), owner->user->id, static_cast<Phase>(row.phase()), Instant{row.ends_us()}});
  return true;
}

void AuthStore::save_with_next_serial() {
  pb::AuthMeta row;
  row.set_enabled(policy_.enabled);
  row.set_revision(policy_.revision);
  row.set_serial(++policy_.serial);
  row.set_secret(policy_.secret);
  row.set_next_principal(policy_.next_principal);
  put_row(kMetaRow, row.SerializeAsString());
}

void AuthStore::save_users_and_roles(const Policy& before) {
  for (const auto& [name, user] : before.users)
    if (!policy_.users.contains(name)) erase_row(kUserRows + name);
  for (const auto& [name, user] : policy_.users)
    if (before.find_user(name) != user.get()) put_row(kUserRows + name, encode_user(*user, policy_));
  for (const auto& [name, role] : before.roles)
    if (!policy_.roles.contains(name)) erase_row(kRoleRows + name);
  for (const auto& [name, role] : policy_.roles)
    if (!before.roles.contains(name) || before.roles.at(name) != role)
      put_row(kRoleRows + name, encode_role(name, *role));
}

void AuthStore::save_run_principal(Caller id) {
  const std::string key = kRunPrincipalRows + std::to_string(static_cast<uint64_t>(id));
  if (!lifetimes_.contains(id)) return erase_row(key);
  const Lifetime& lifetime = lifetimes_.at(id);
  pb::RunPrincipal row;
  row.set_id(static_cast<uint64_t>(id));
  row.set_user(static_cast<uint64_t>(lifetime.user));
  row.set_run(lifetime.run);
  row.set_secret(policy_.principals.at(id).secret);
  row.set_phase(static_cast<pb::RunPrincipal::Phase>(lifetime.phase));
  row.set_ends_us(lifetime.ends.us);
  put_row(key, row.SerializeAsString());
}

void AuthStore::put_row(const std::string& key, std::string value) {
  hash_row(key, value);
  changes_.put(key, std::move(value));
}

void AuthStore::erase_row(const std::string& key) {
  digest_ -= row_hashes_.at(key);
  row_hashes_.erase(key);
  changes_.erase(key);
}

void AuthStore::hash_row(const std::string& key, std::string_view value) {
  const uint64_t hash = crc32c(crc32c(0, key), value);
  digest_ += hash - std::exchange(row_hashes_[key], hash);
}

}  // namespace rallypoint::auth
