#include "server/state/limit_list.h"

#include <algorithm>
#include <map>
#include <string>

#include "rendezvous/quota.pb.h"
#include "server/state/space_rules.h"

namespace rallypoint::server {
namespace {

std::optional<int64_t> shown_limit(int64_t limit) {
  return limit == Quota::kNoLimit ? std::nullopt : std::optional(limit);
}

void add_quota_limits(const Quota& quota, std::vector<LimitUse>& limits) {
  for (const QuotaResource& resource : kQuotaResources) {
    LimitUse& limit = limits.emplace_back();
    limit.prefix.emplace(quota.prefix);
    limit.resource = resource.name;
    limit.used = quota.use.*resource.amount;
    limit.limit = shown_limit(quota.limit.*resource.amount);
    if (resource.amount == &SpaceUse::bytes) limit.old_bytes = quota.old_bytes();
  }
}

void add_cluster_limits(const StateMachine& machine, int64_t bytes_max, std::vector<LimitUse>& limits) {
  const auto add = [&](auto... columns) -> LimitUse& { return add_cluster_limit(limits, columns...); };
  const mvcc::Keyspace& keyspace = machine.v3().keyspace();
  add("v3_bytes", keyspace.live_bytes(), bytes_max).old_bytes =
      keyspace.live_bytes() - static_cast<int64_t>(keyspace.newest_bytes());
  if (machine.cluster_version() < since::kRetentionLimits) return;
  add("leases", machine.v3().lessor().size(), machine.v3().leases_max());
  add("v2_bytes", machine.tree().bytes(), bytes_max);
  machine.service().list_limits(bytes_max, limits);
  add("v2_history_bytes", machine.tree().history().bytes(), kV2HistoryBytesMax).drops_oldest = true;
  const KeptAnswers& kept = machine.v3().kept_answers();
  add("kept_answers", kept.plain().answers, kept.settings().answers_max).drops_oldest = true;
  add("kept_answer_bytes", kept.plain().bytes, kept.settings().bytes_max).drops_oldest = true;
  add("sequence_answers", kept.in_sessions().answers, kept.settings().answers_max).drops_oldest = true;
  add("sequence_answer_bytes", kept.in_sessions().bytes, kept.settings().bytes_max).drops_oldest = true;
}

/// Each shows the user who holds the most. This visits all users and tokens, so it runs only on request.
void add_user_limits(const StateMachine& machine, std::vector<LimitUse>& limits) {
  if (!machine.auth().policy().enabled || machine.cluster_version() < since::kQuotas) return;
  int64_t leases = 0, tokens = 0;
  for (const auto& [name, user] : machine.auth().policy().users)
    if (!user->is_root)
      leases = std::max<int64_t>(leases, machine.v3().lessor().count_of(static_cast<uint64_t>(user->id)));
  std::map<auth::Caller, int64_t> tokens_by_user;
  for (const auto& [id, lifetime] : machine.auth().lifetimes())
    tokens = std::max(tokens, ++tokens_by_user[lifetime.user]);
  limits.push_back({std::nullopt, "leases_per_user", leases, machine.v3().leases_max() / kLeaseShareDivisor});
  limits.push_back(
      {std::nullopt, "run_tokens_per_user", tokens, int64_t{auth::AuthStore::kRunPrincipalsPerUserMax}});
}

service::Answer answer_with_limits(const std::vector<LimitUse>& limits) {
  v1::QuotasResponse response;
  v1::QuotasResponse::Quota* quota = nullptr;
  for (const LimitUse& limit : limits) {
    if (limit.prefix && (quota == nullptr || quota->prefix() != *limit.prefix)) {
      quota = response.add_quotas();
      quota->set_prefix(*limit.prefix);
    }
    v1::QuotasResponse::Use& use = limit.prefix ? *quota->add_uses() : *response.add_cluster();
    use.set_resource(std::string(limit.resource));
    use.set_used(limit.used);
    if (limit.limit) use.set_limit(*limit.limit);
    use.set_old_bytes(limit.old_bytes);
    use.set_drops_oldest(limit.drops_oldest);
  }
  return service::Answer::done(response.SerializeAsString());
}

}  // namespace

std::vector<LimitUse> list_limits(const StateMachine& machine, int64_t bytes_max) {
  std::vector<LimitUse> limits;
  constexpr size_t kRoomForClusterLimits = 32;
  limits.reserve(kQuotaResources.size() * machine.quotas().all().size() + kRoomForClusterLimits);
  for (const auto& [prefix, quota] : machine.quotas().all()) add_quota_limits(quota, limits);
  add_cluster_limits(machine, bytes_max, limits);
  return limits;
}

bool may_see_limit(const auth::Policy& policy, auth::Caller caller, const LimitUse& limit) {
  std::string jobs_end(auth::kJobsPrefix);
  ++jobs_end.back();
  if (policy.check_range(caller, auth::Access::kRead, auth::kJobsPrefix, jobs_end).is_ok()) return true;
  const auth::Principal* principal = policy.find(caller);
  if (principal == nullptr || !limit.prefix) return false;
  if (!principal->run.empty())
    return (std::string(auth::kJobsPrefix) + principal->run).starts_with(*limit.prefix);
  const auto rights = policy.rights_of(*principal->user);
  const auto readable = rights->read.first_from(*limit.prefix);
  return readable && readable->starts_with(*limit.prefix);
}

service::Answer list_quotas(const StateMachine& machine, auth::Caller caller, int64_t bytes_max) {
  std::vector<LimitUse> limits = list_limits(machine, bytes_max);
  add_user_limits(machine, limits);
  std::erase_if(
      limits, [&](const LimitUse& limit) { return !may_see_limit(machine.auth().policy(), caller, limit); });
  return answer_with_limits(limits);
}

service::Answer show_quota(const Quota* quota) {
  std::vector<LimitUse> limits;
  if (quota != nullptr) add_quota_limits(*quota, limits);
  return answer_with_limits(limits);
}

}  // namespace rallypoint::server
