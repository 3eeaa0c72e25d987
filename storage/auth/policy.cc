#include "storage/auth/policy.h"

#include "raft/base/reason.h"

namespace rallypoint::auth {
namespace {

bool rights_cover(const Policy& policy, const User& user, Access access, std::string_view key,
                  std::string_view end) {
  if (user.is_root) return true;
  const std::shared_ptr<const Rights> rights = policy.rights_of(user);
  return (access == Access::kWrite || rights->read.covers(key, end)) &&
         (access == Access::kRead || rights->write.covers(key, end));
}

template <class Rule>
bool passes_rule(const Policy& policy, Caller caller, const Rule& rule) {
  if (!policy.enabled || caller == Caller::kMember) return true;
  const Principal* principal = policy.find(caller);
  return principal != nullptr && rule(*principal);
}

template <class Rule>
Status check_rule(const Policy& policy, Caller caller, const Rule& rule) {
  return passes_rule(policy, caller, rule) ? Status::ok() : policy.refusal(caller);
}

bool is_root_principal(const Principal& principal) {
  return principal.run.empty() && principal.user->is_root;
}

}  // namespace

bool Principal::is_of(std::string_view run_name, std::string_view user_name) const {
  return !run.empty() && (run_name.empty() || run == run_name) &&
         (user_name.empty() || user->name == user_name);
}

const Principal* Policy::find(Caller caller) const {
  const auto* entry = principals.find(caller);
  return entry == nullptr ? nullptr : &entry->second;
}

const User* Policy::find_user(std::string_view name) const {
  const auto* entry = users.find(name);
  return entry == nullptr ? nullptr : entry->second.get();
}

const Role* Policy::find_role(std::string_view name) const {
  const auto* entry = roles.find(name);
  return entry == nullptr ? nullptr : entry->second.get();
}

uint64_t Policy::owner_of(Caller caller) const {
  const Principal* principal = enabled ? find(caller) : nullptr;
  if (principal == nullptr) return 0;
  return static_cast<uint64_t>(principal->run.empty() ? principal->user->id : caller);
}

uint64_t Policy::user_id_of(Caller caller) const {
  const Principal* principal = enabled ? find(caller) : nullptr;
  // Root may make tokens for the runs of several teams.
  if (principal == nullptr || principal->user->is_root) return owner_of(caller);
  return static_cast<uint64_t>(principal->user->id);
}

std::string Policy::signing_key(Caller caller) const {
  const Principal* principal = find(caller);
  if (!enabled || principal == nullptr || principal->secret.empty()) return {};
  return secret + principal->secret;
}

Status Policy::check_authenticated(Caller caller) const {
  return check_rule(*this, caller, [](const Principal&) { return true; });
}

Status Policy::check_user(Caller caller) const {
  return check_rule(*this, caller, [](const Principal& principal) { return principal.run.empty(); });
}

Status Policy::check_root(Caller caller) const {
  return check_rule(*this, caller, is_root_principal);
}

bool Policy::allows_everything(Caller caller) const {
  return passes_rule(*this, caller, is_root_principal);
}

Status Policy::check_range(Caller caller, Access access, std::string_view key, std::string_view end) const {
  return check_rule(*this, caller, [&](const Principal& principal) {
    return principal.run.empty() && rights_cover(*this, *principal.user, access, key, end);
  });
}

Status Policy::check_run(Caller caller, Access access, std::string_view run) const {
  return check_rule(*this, caller, [&](const Principal& principal) {
    if (!principal.run.empty() && principal.run != run) return false;
    return rights_cover(*this, *principal.user, access, std::string(kJobsPrefix).append(run), {});
  });
}

Status Policy::refusal(Caller caller) const {
  if (caller == Caller::kAnonymous) return Status::of(Reason::kUserEmpty);
  if (caller != Caller::kUnknownName && find(caller) == nullptr) return Status::of(Reason::kInvalidAuthToken);
  return Status::of(Reason::kPermissionDenied);
}

}  // namespace rallypoint::auth
