// How the AuthStore reads and writes its rows.
#include "raft/base/crc32c.h"
#include "raft/base/yield.h"
#include "storage/auth/auth_row_keys.h"
#include "storage/auth/auth_rows.pb.h"
#include "storage/auth/auth_store.h"
#include "storage/etcd_api/auth.pb.h"

namespace rallypoint::auth {
namespace {

/// Protobuf merges concatenated messages, so one small message serves for all permissions.
std::string encode_role(std::string_view name, const Role& role) {
  authpb::Role part;
  part.set_name(std::string(name));
  std::string row = part.SerializeAsString();
  part.clear_name();
  authpb::Permission& permission = *part.add_keypermission();
  for (const auto& [range, access] : role.permissions) {
    yield_point();
    permission.set_permtype(static_cast<authpb::Permission::Type>(access));
    permission.set_key(range.first);
    permission.set_range_end(range.second);
    part.AppendToString(&row);
  }
  return row;
}

std::string encode_user(const User& user) {
  pb::AuthUser row;
  row.set_name(user.name);
  row.set_password_hash(user.password_hash);
  for (const std::string& role : user.roles) row.add_roles(role);
  row.set_id(static_cast<uint64_t>(user.id));
  row.set_login(static_cast<uint64_t>(user.login));
  row.set_secret(user.login_secret);
  return row.SerializeAsString();
}

uint64_t hash_of_auth_row(std::string_view key, std::string_view value) {
  return crc32c(crc32c(0, key), value);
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
  Role role;
  for (const authpb::Permission& permission : row.keypermission()) {
    if (!authpb::Permission::Type_IsValid(permission.permtype())) return false;
    role.put({permission.key(), permission.range_end()}, static_cast<Access>(permission.permtype()));
  }
  policy_.put_role(row.name(), std::move(role));
  return true;
}

bool AuthStore::load_user(const std::string& value) {
  pb::AuthUser row;
  if (!row.ParseFromString(value) || Caller{row.id()} < Caller::kFirstPrincipal || row.login() <= row.id())
    return false;
  policy_.put_user({row.name(), row.password_hash(), Caller{row.id()}, Caller{row.login()}, row.secret()});
  for (const std::string& role : row.roles()) policy_.grant_role(row.name(), role);
  return true;
}

bool AuthStore::load_run_principal(const std::string& value) {
  pb::RunPrincipal row;
  if (!row.ParseFromString(value) || row.run().empty() || row.id() <= row.user()) return false;
  const Principal* owner = policy_.find(Caller{row.user()});
  if (owner == nullptr) return false;
  policy_.add_run_principal(Caller{row.id()}, {owner->user, row.run(), row.secret()});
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

std::optional<std::string> AuthStore::encode_row(std::string_view key) const {
  yield_point();
  if (key.starts_with(kUserRows)) {
    const User* user = policy_.find_user(key.substr(std::string_view(kUserRows).size()));
    return user == nullptr ? std::nullopt : std::optional(encode_user(*user));
  }
  const std::string_view name = key.substr(std::string_view(kRoleRows).size());
  const Role* role = policy_.find_role(name);
  return role == nullptr ? std::nullopt : std::optional(encode_role(name, *role));
}

void AuthStore::collect_changes(storage::WriteBatch& batch) {
  for (const std::string& key : std::exchange(outdated_rows_, {})) {
    if (std::optional<std::string> value = encode_row(key))
      put_row(key, std::move(*value));
    else if (row_hashes_.contains(key))
      erase_row(key);
  }
  batch.append(std::exchange(changes_, {}));
}

uint64_t AuthStore::digest() const {
  uint64_t sum = digest_;
  for (const std::string& key : outdated_rows_) {
    if (const auto old = row_hashes_.find(key); old != row_hashes_.end()) sum -= old->second;
    if (const std::optional<std::string> value = encode_row(key)) sum += hash_of_auth_row(key, *value);
  }
  return sum;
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
  const uint64_t hash = hash_of_auth_row(key, value);
  digest_ += hash - std::exchange(row_hashes_[key], hash);
}

}  // namespace rallypoint::auth
