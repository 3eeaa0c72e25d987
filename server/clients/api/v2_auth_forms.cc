#include "server/clients/api/v2_auth_forms.h"

#include <boost/json.hpp>
#include <map>
#include <utility>
#include <vector>

#include "raft/base/json_string.h"
#include "server/clients/auth/authenticator.h"
#include "server/common/protocol/errors.h"
#include "server/common/protocol/v2_json.h"

namespace rallypoint::server::v2_auth {
namespace {

using Range = std::pair<std::string, std::string>;
using Texts = std::vector<std::string>;

/// The net loop parses the body, so a larger one is refused.
constexpr size_t kBodyBytesMax = 64 << 10;
constexpr int kReadBit = 1;
constexpr int kWriteBit = 2;

int bits_of(auth::Access access) {
  return static_cast<int>(access) + 1;
}

/// The pattern is UTF-8, so its last byte is not 0xff.
Range range_of(const std::string& pattern) {
  if (!pattern.ends_with('*')) return {pattern, ""};
  if (pattern == "*") return Range(auth::kOpenEnd, auth::kOpenEnd);
  const std::string prefix = pattern.substr(0, pattern.size() - 1);
  Range range(prefix, prefix);
  ++range.second.back();
  return range;
}

std::string pattern_of(const Range& range) {
  if (range.second.empty()) return range.first;
  if (range.first <= auth::kOpenEnd && range.second == auth::kOpenEnd) return "*";
  if (range == range_of(range.first + "*")) return range.first + "*";
  return "[" + range.first + ", " + range.second + ")";  // Only the v3 API can grant or revoke it.
}

/// Reads the fields of a body by their JSON pointers, and keeps the last error. Null counts as absent.
class Form {
 public:
  explicit Form(std::string_view body) {
    if (body.starts_with("\xEF\xBB\xBF")) body.remove_prefix(3);
    boost::system::error_code error;
    if (body.size() <= kBodyBytesMax) root_ = boost::json::parse(body, error);
    if (!root_.is_object())
      status_ = Status::invalid_argument("the body must be a JSON object of at most 65 kB");
  }

  std::string text(const std::string& pointer) {
    const boost::json::value* value = find(pointer);
    if (value != nullptr && value->is_string()) return std::string(value->get_string());
    if (value != nullptr) status_ = Status::invalid_argument(pointer + " must be a string");
    return "";
  }

  Texts texts(const std::string& pointer) {
    const boost::json::value* value = find(pointer);
    if (value == nullptr) return {};
    auto list = boost::json::try_value_to<Texts>(*value);
    if (list) return *list;
    status_ = Status::invalid_argument(pointer + " must be a list of strings");
    return {};
  }

  [[nodiscard]] const Status& status() const { return status_; }

 private:
  [[nodiscard]] const boost::json::value* find(const std::string& pointer) const {
    boost::system::error_code error;
    const boost::json::value* value = root_.find_pointer(pointer, error);
    return value != nullptr && !value->is_null() ? value : nullptr;
  }

  boost::json::value root_;
  Status status_;
};

void add_role(Plan& plan, const std::string& role) {
  plan.command.add_changes()->mutable_role_add()->set_name(role);
}

void grant_role(Plan& plan, const std::string& user, const std::string& role) {
  auto& grant = *plan.command.add_changes()->mutable_user_grant_role();
  grant.set_user(user);
  grant.set_role(role);
}

pb::AuthChange& set_permission(Plan& plan, const std::string& role, const Range& range, int bits) {
  pb::AuthChange& change = *plan.command.add_changes();
  if (bits == 0) {
    auto& revoke = *change.mutable_role_revoke_permission();
    revoke.set_role(role);
    revoke.set_key(range.first);
    revoke.set_range_end(range.second);
    return change;
  }
  change.mutable_role_grant_permission()->set_name(role);
  authpb::Permission& permission = *change.mutable_role_grant_permission()->mutable_perm();
  permission.set_permtype(static_cast<authpb::Permission::Type>(bits - 1));
  permission.set_key(range.first);
  permission.set_range_end(range.second);
  return change;
}

/// Clients expect the roles root and guest afterwards. Unlike in etcd, anonymous clients do not get guest.
Status plan_enable(const auth::Policy& policy, Plan& plan) {
  const std::string root(auth::kRoot);
  if (policy.enabled) return Status::failed_precondition("auth: already enabled");
  if (policy.find_user(root) == nullptr)
    return Status::failed_precondition("auth: No root user available, please create one");
  if (!policy.roles.contains(root)) add_role(plan, root);
  grant_role(plan, root, root);
  if (!policy.roles.contains("guest")) {
    add_role(plan, "guest");
    set_permission(plan, "guest", range_of("/*"), kReadBit | kWriteBit);
  }
  plan.command.add_changes()->mutable_enable();
  return Status::ok();
}

Status plan_user(const auth::Policy& policy, const std::string& name, Form& form, Plan& plan) {
  const std::string password = form.text("/password");
  const Texts granted = form.texts("/grant");
  const Texts revoked = form.texts("/revoke");
  plan.command.set_allow_missing_role(true);
  plan.creates = policy.find_user(name) == nullptr && granted.empty() && revoked.empty();
  if (plan.creates || !password.empty()) plan.password = password;
  if (plan.creates) {
    plan.command.add_changes()->mutable_user_add()->set_name(name);
    for (const std::string& role : form.texts("/roles")) grant_role(plan, name, role);
    if (name == auth::kRoot) grant_role(plan, name, name);
  } else if (plan.password) {
    plan.command.add_changes()->mutable_user_change_password()->set_name(name);
  }
  for (const std::string& role : granted) grant_role(plan, name, role);
  for (const std::string& role : revoked) {
    auto& revoke = *plan.command.add_changes()->mutable_user_revoke_role();
    revoke.set_name(name);
    revoke.set_role(role);
  }
  if (plan.command.changes().empty())
    return Status::invalid_argument("auth: the user exists; change it with password, grant or revoke");
  return Status::ok();
}

std::map<Range, int> read_permissions(Form& form, const std::string& field) {
  std::map<Range, int> bits;
  for (const std::string& pattern : form.texts(field + "/kv/read")) bits[range_of(pattern)] |= kReadBit;
  for (const std::string& pattern : form.texts(field + "/kv/write")) bits[range_of(pattern)] |= kWriteBit;
  return bits;
}

Status plan_role(const auth::Policy& policy, const std::string& name, Form& form, Plan& plan) {
  if (name == auth::kRoot) return v3::kInvalidAuthManagement;
  const std::map<Range, int> granted = read_permissions(form, "/grant");
  const std::map<Range, int> revoked = read_permissions(form, "/revoke");
  plan.creates = granted.empty() && revoked.empty();
  if (plan.creates) {
    add_role(plan, name);
    for (const auto& [range, bits] : read_permissions(form, "/permissions"))
      set_permission(plan, name, range, bits);
    return Status::ok();
  }
  const auth::Role* role = role_as_shown(policy, name);
  if (role == nullptr) return v3::kRoleNotFound;
  std::map<Range, int> held;
  for (const auto& [range, access] : role->permissions) held[range] = bits_of(access);
  for (const auto& [range, bits] : granted)
    set_permission(plan, name, range, held[range] |= bits).set_granted_bits(bits);
  for (const auto& [range, bits] : revoked)
    set_permission(plan, name, range, held[range] &= ~bits).set_revoked_bits(bits);
  return Status::ok();
}

/// Reads the lists that plan_user() or plan_role() has used.
void list_audited(bool is_user, Form& form, Plan& plan) {
  const auto add = [&](const std::string& field, const std::string& pointer) {
    for (const std::string& text : form.texts(pointer)) plan.audited.emplace_back(field, text);
  };
  if (plan.password) plan.audited.emplace_back("password", "(set)");
  for (const std::string verb : {"grant", "revoke"}) {
    const bool is_initial = plan.creates && verb == "grant";
    const std::string pointer = !is_initial ? "/" + verb : is_user ? "/roles" : "/permissions";
    if (is_user) {
      add(verb + "_role", pointer);
    } else {
      add(verb + "_read", pointer + "/kv/read");
      add(verb + "_write", pointer + "/kv/write");
    }
  }
}

std::string json_text(std::string_view text) {
  std::string json;
  append_json_string(json, text);
  return json;
}

template <class Items, class ToJson>
std::string json_list(const Items& items, const ToJson& to_json) {
  std::string json;
  for (const auto& item : items) json += (json.empty() ? "" : ",") + to_json(item);
  return "[" + json + "]";
}

std::string user_json(const auth::User& user, bool is_in_list) {
  const auto role_json = [&](const std::string& role) {
    return is_in_list ? R"({"role":)" + json_text(role) + "}" : json_text(role);
  };
  return R"({"user":)" + json_text(user.name) + R"(,"roles":)" + json_list(user.roles, role_json) + "}";
}

std::string role_json(const auth::Policy& policy, const std::string& name) {
  Texts read;
  Texts write;
  for (const auto& [range, access] : role_as_shown(policy, name)->permissions) {
    if ((bits_of(access) & kReadBit) != 0) read.push_back(pattern_of(range));
    if ((bits_of(access) & kWriteBit) != 0) write.push_back(pattern_of(range));
  }
  return R"({"role":)" + json_text(name) + R"(,"permissions":{"kv":{"read":)" + json_list(read, json_text) +
         R"(,"write":)" + json_list(write, json_text) + "}}}";
}

Result<std::string> describe_users(const auth::Policy& policy, const std::string& name) {
  const auto entry_json = [](const auto& entry) { return user_json(*entry.second, true); };
  if (name.empty()) return R"({"users":)" + json_list(policy.users, entry_json) + "}\n";
  const auth::User* user = policy.find_user(name);
  if (user == nullptr) return Status(v3::kUserNotFound);
  return user_json(*user, false) + "\n";
}

Result<std::string> describe_roles(const auth::Policy& policy, const std::string& name) {
  const auto entry_json = [&](const auto& entry) { return role_json(policy, entry.first); };
  if (name.empty()) return R"({"roles":)" + json_list(policy.roles, entry_json) + "}\n";
  if (!policy.roles.contains(name)) return Status(v3::kRoleNotFound);
  return role_json(policy, name) + "\n";
}

}  // namespace

void Plan::set_hash(const std::string& hash) {
  pb::AuthChange& first = *command.mutable_changes(0);
  *(creates ? first.mutable_user_add()->mutable_hashedpassword()
            : first.mutable_user_change_password()->mutable_hashedpassword()) = hash;
}

Result<std::string> describe(const auth::Policy& policy, const Target& target) {
  if (target.kind == Target::Kind::kSwitch)
    return std::string(R"({"enabled":)") + (policy.enabled ? "true" : "false") + "}\n";
  return (target.kind == Target::Kind::kUser ? describe_users : describe_roles)(policy, target.name);
}

Status plan_put(const auth::Policy& policy, const Target& target, std::string_view body, Plan& plan) {
  if (target.kind == Target::Kind::kSwitch) return plan_enable(policy, plan);
  const bool is_user = target.kind == Target::Kind::kUser;
  Form form(body);
  Status status = Status::invalid_argument("the name in the body does not match the name in the URL");
  if (form.text(is_user ? "/user" : "/role") == target.name)
    status = (is_user ? plan_user : plan_role)(policy, target.name, form, plan);
  list_audited(is_user, form, plan);
  return form.status().is_ok() ? status : form.status();
}

Status plan_delete(const auth::Policy& policy, const Target& target, Plan& plan) {
  // This also keeps names that are not UTF-8 out of the command.
  RALLY_RETURN_IF_ERROR(describe(policy, target).status());
  pb::AuthChange& change = *plan.command.add_changes();
  switch (target.kind) {
    case Target::Kind::kUser:
      change.mutable_user_delete()->set_name(target.name);
      break;
    case Target::Kind::kRole:
      change.mutable_role_delete()->set_role(target.name);
      break;
    case Target::Kind::kSwitch:
      if (!policy.enabled) return Status::failed_precondition("auth: already disabled");
      change.mutable_disable();
  }
  return Status::ok();
}

}  // namespace rallypoint::server::v2_auth
