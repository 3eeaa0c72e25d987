#include "server/clients/auth/authenticator.h"

#include <string>
#include <vector>

namespace rallypoint::server {

const auth::Policy& current_policy(const Backend& backend) {
  static const auth::Policy without_users;
  const uint64_t serial = backend.auth_serial();
  if (serial == 0) return without_users;
  thread_local const Backend* source = nullptr;
  thread_local std::shared_ptr<const auth::Policy> policy;
  if (source != &backend || policy->serial != serial) {
    source = &backend;
    policy = backend.auth_policy();
    RALLY_CHECK(policy != nullptr, "serial", serial);
  }
  return *policy;
}

auth::Caller caller_of_certificate(const auth::Policy& policy, std::string_view common_name) {
  if (common_name.empty()) return auth::Caller::kAnonymous;
  // A user is named even while authentication is off, so that its open streams continue when it is enabled.
  if (const auth::User* user = policy.find_user(common_name)) return user->id;
  return policy.enabled ? auth::Caller::kUnknownName : auth::Caller::kAnonymous;
}

const auth::Role* role_as_shown(const auth::Policy& policy, std::string_view name) {
  static const auth::Role root = [] {
    auth::Role role;
    role.put({"", std::string(auth::kOpenEnd)}, auth::Access::kReadWrite);
    return role;
  }();
  const auth::Role* role = policy.find_role(name);
  return role != nullptr && name == auth::kRoot ? &root : role;
}

PasswordJob::Done deliver_to(Call call) {
  return [call](const Result<std::string>& hash) {
    std::vector<Reply> replies(1);
    replies[0].token = call.token;
    if (hash.is_ok()) {
      replies[0].body = Bytes::copy_of(*hash);
    } else {
      replies[0].body = hash.status();
    }
    call.sink->deliver(std::move(replies));
  };
}

}  // namespace rallypoint::server
