#include "storage/auth/auth_store.h"

#include "storage/auth/auth_row_keys.h"
#include "storage/auth/policy_editor.h"

namespace rallypoint::auth {
namespace {

Status check_secret(std::string_view secret) {
  return secret.size() == kSecretBytes ? Status::ok()
                                       : Status::internal("rallypoint: the auth command has no secret");
}

}  // namespace

Status AuthStore::apply(const pb::AuthCommand& command, std::string_view secret, ClusterVersion version) {
  RALLY_RETURN_IF_ERROR(check_secret(secret));
  Result<PolicyEdit> edit = edit_policy(policy_, command, secret, version);
  if (!edit.is_ok()) return edit.status();
  policy_ = std::move(edit->policy);
  for (const std::string& name : edit->users) outdated_rows_.insert(kUserRows + name);
  for (const std::string& name : edit->roles) outdated_rows_.insert(kRoleRows + name);
  for (const Caller id : edit->run_principals)
    if (policy_.find(id) == nullptr || lifetimes_.at(id).phase == Phase::kPending) delete_run_principal(id);
  while (!policy_.enabled && !lifetimes_.empty()) delete_run_principal(lifetimes_.begin()->first);
  save_with_next_serial();
  return Status::ok();
}

Result<Caller> AuthStore::issue_run_principal(Caller caller, const std::string& run, bool is_open,
                                              std::string_view secret, Instant now) {
  RALLY_RETURN_IF_ERROR(check_secret(secret));
  // A principal without a run would have all rights of its user.
  if (run.empty()) return Status::invalid_argument("rallypoint: the run id is empty");
  if (lifetimes_.contains(caller)) return caller;  // a token cannot extend its own life
  const std::shared_ptr<const User> user = policy_.principals.at(caller).user;
  for (const Caller id : policy_.principals_of_run(run)) {
    const Lifetime& lifetime = lifetimes_.at(id);
    if (lifetime.user != user->id || lifetime.phase == Phase::kEnding) continue;
    if (lifetime.phase == Phase::kPending) set_phase(id, Phase::kPending, now);
    return id;
  }
  if (lifetimes_.size() >= kRunPrincipalsMax || count_by_user_[user->id] >= kRunPrincipalsPerUserMax)
    return Status::resource_exhausted(
        "rallypoint: too many runs have tokens (at most " + std::to_string(kRunPrincipalsPerUserMax) +
        " per user and " + std::to_string(kRunPrincipalsMax) + " in all); close runs that are not needed");
  const Caller id = policy_.new_id();
  policy_.add_run_principal(id, {user, run, std::string(secret)});
  track(id, {run, user->id});
  set_phase(id, is_open ? Phase::kActive : Phase::kPending, now);
  save_with_next_serial();
  return id;
}

void AuthStore::follow_run(std::string_view run, bool is_open, Instant now) {
  for (const Caller id : policy_.principals_of_run(run)) {
    const Phase phase = lifetimes_.at(id).phase;
    if (phase == Phase::kPending && is_open) set_phase(id, Phase::kActive, now);
    if (phase == Phase::kActive && !is_open) set_phase(id, Phase::kEnding, now);
    if (phase == Phase::kEnding && is_open) delete_run_principal(id);
  }
}

void AuthStore::end_pending(std::string_view run, Instant issued_before, Instant now) {
  for (const Caller id : policy_.principals_of_run(run))
    if (const Lifetime& lifetime = lifetimes_.at(id);
        lifetime.phase == Phase::kPending && lifetime.ends - kPendingFor < issued_before)
      set_phase(id, Phase::kEnding, now);
}

void AuthStore::expire(Instant now) {
  while (!deadlines_.empty() && deadlines_.begin()->first <= now)
    delete_run_principal(deadlines_.begin()->second);
}

std::optional<Instant> AuthStore::next_deadline() const {
  if (deadlines_.empty()) return std::nullopt;
  return deadlines_.begin()->first;
}

bool AuthStore::is_ending(Caller caller) const {
  const auto it = lifetimes_.find(caller);
  return it != lifetimes_.end() && it->second.phase == Phase::kEnding;
}

void AuthStore::track(Caller id, const Lifetime& lifetime) {
  lifetimes_[id] = lifetime;
  if (lifetime.phase != Phase::kActive) deadlines_.emplace(lifetime.ends, id);
  ++count_by_user_[lifetime.user];
}

void AuthStore::set_phase(Caller id, Phase phase, Instant now) {
  Lifetime& lifetime = lifetimes_.at(id);
  deadlines_.erase({lifetime.ends, id});
  lifetime.phase = phase;
  lifetime.ends = {};
  if (phase != Phase::kActive) {
    lifetime.ends = now + (phase == Phase::kPending ? kPendingFor : kEndingFor);
    deadlines_.emplace(lifetime.ends, id);
  }
  save_run_principal(id);
}

void AuthStore::delete_run_principal(Caller id) {
  const Lifetime& lifetime = lifetimes_.at(id);
  deadlines_.erase({lifetime.ends, id});
  if (--count_by_user_[lifetime.user] == 0) count_by_user_.erase(lifetime.user);
  lifetimes_.erase(id);
  policy_.erase_run_principal(id);
  save_run_principal(id);
  save_with_next_serial();
}

}  // namespace rallypoint::auth
