#include "storage/auth/auth_store.h"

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
  Result<Policy> after = edit_policy(policy_, command, secret, version);
  if (!after.is_ok()) return after.status();
  const Policy before = std::exchange(policy_, std::move(*after));
  save_users_and_roles(before);
  delete_revoked_run_principals(before);
  save_with_next_serial();
  return Status::ok();
}

void AuthStore::delete_revoked_run_principals(const Policy& before) {
  std::vector<Caller> revoked;
  for (const auto& [id, lifetime] : lifetimes_) {
    const Principal* principal = policy_.find(id);
    const bool is_valid =
        policy_.enabled && principal != nullptr &&
        (lifetime.phase != Phase::kPending || principal->user->login == before.principals.at(id).user->login);
    if (!is_valid) revoked.push_back(id);
  }
  for (const Caller id : revoked) delete_run_principal(id);
}

Result<Caller> AuthStore::issue_run_principal(Caller caller, const std::string& run, bool is_open,
                                              std::string_view secret, Instant now) {
  RALLY_RETURN_IF_ERROR(check_secret(secret));
  // A principal without a run would have all rights of its user.
  if (run.empty()) return Status::invalid_argument("rallypoint: the run id is empty");
  if (lifetimes_.contains(caller)) return caller;  // a token cannot extend its own life
  const std::shared_ptr<const User> user = policy_.principals.at(caller).user;
  for (const Caller id : principals_of(run)) {
    const Lifetime& lifetime = lifetimes_.at(id);
    if (lifetime.user != user->id || lifetime.phase == Phase::kEnding) continue;
    if (lifetime.phase == Phase::kPending) set_phase(id, Phase::kPending, now);
    return id;
  }
  if (lifetimes_.size() >= kRunPrincipalsMax || count_by_user_[user->id] >= kRunPrincipalsPerUserMax)
    return Status::resource_exhausted(
        "rallypoint: too many runs have tokens (at most " + std::to_string(kRunPrincipalsPerUserMax) +
        " per user and " + std::to_string(kRunPrincipalsMax) + " in all); close runs that are not needed");
  const Caller id = policy_.add_principal({user, run, std::string(secret)});
  track(id, {run, user->id});
  set_phase(id, is_open ? Phase::kActive : Phase::kPending, now);
  save_with_next_serial();
  return id;
}

void AuthStore::follow_run(std::string_view run, bool is_open, Instant now) {
  for (const Caller id : principals_of(run)) {
    const Phase phase = lifetimes_.at(id).phase;
    if (phase == Phase::kPending && is_open) set_phase(id, Phase::kActive, now);
    if (phase == Phase::kActive && !is_open) set_phase(id, Phase::kEnding, now);
    if (phase == Phase::kEnding && is_open) delete_run_principal(id);
  }
}

void AuthStore::end_pending(std::string_view run, Instant issued_before, Instant now) {
  for (const Caller id : principals_of(run))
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

std::vector<Caller> AuthStore::principals_of(std::string_view run) const {
  std::vector<Caller> ids;
  for (auto it = by_run_.lower_bound({std::string(run), Caller::kAnonymous});
       it != by_run_.end() && it->first == run; ++it)
    ids.push_back(it->second);
  return ids;
}

void AuthStore::track(Caller id, const Lifetime& lifetime) {
  lifetimes_[id] = lifetime;
  by_run_.emplace(lifetime.run, id);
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
  by_run_.erase({lifetime.run, id});
  deadlines_.erase({lifetime.ends, id});
  if (--count_by_user_[lifetime.user] == 0) count_by_user_.erase(lifetime.user);
  lifetimes_.erase(id);
  policy_.principals.erase(id);
  save_run_principal(id);
  save_with_next_serial();
}

}  // namespace rallypoint::auth
