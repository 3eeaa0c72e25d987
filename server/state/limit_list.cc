#include "server/state/limit_list.h"

#include <string>

#include "rendezvous/quota.pb.h"
#include "server/state/space_rules.h"

namespace rallypoint::server {
namespace {

std::optional<int64_t> shown_limit(int64_t limit) {
  return limit == Quota::kNoLimit ? std::nullopt : std::optional(limit);
}

void add_quota_limits(const Quota& quota, std::vector<LimitUse>& limits) {
  for (const QuotaResource& resource : kQuotaResources)
    limits.push_back({std::string(quota.prefix), resource.name, quota.use.*resource.amount,
                      shown_limit(quota.limit.*resource.amount),
                      resource.amount == &SpaceUse::bytes ? quota.old_bytes() : 0});
}

void add_cluster_limits(const StateMachine& machine, int64_t bytes_max, std::vector<LimitUse>& limits) {
  const auto add = [&](std::string_view resource, auto used, auto limit) -> LimitUse& {
    limits.push_back(
        {std::nullopt, resource, static_cast<int64_t>(used), shown_limit(static_cast<int64_t>(limit))});
    return limits.back();
  };
  const mvcc::Keyspace& keyspace = machine.v3().keyspace();
  add("v3_bytes", keyspace.live_bytes(), bytes_max).old_bytes =
      keyspace.live_bytes() - static_cast<int64_t>(keyspace.newest_bytes());
  if (machine.cluster_version() < ClusterVersion::k5) return;
  const RallyState& rally = machine.rally();
  const rendezvous::JobBook& jobs = rally.jobs();
  add("leases", machine.v3().lessor().size(), machine.v3().leases_max());
  add("v2_bytes", machine.tree().bytes(), bytes_max);
  add("job_bytes", jobs.open_bytes() + rally.runs().open_bytes(), bytes_max);
  add("jobs", jobs.unfinished().size(), jobs.limits().jobs_max);
  add("runs", rally.runs().size(), rendezvous::RunBook::kRunsMax);
  add("store_bytes", rally.store().use().bytes, rally.store().bytes_max());
  add("stores", rally.store().counted_stores(), rally.store().stores_max());
  add("run_tokens", machine.auth().lifetimes().size(), auth::AuthStore::kRunPrincipalsMax);
  add("ended_job_bytes", jobs.ended_bytes(), jobs.limits().ended_bytes_max).drops_oldest = true;
  add("ended_jobs", jobs.size() - jobs.unfinished().size(), jobs.limits().ended_max).drops_oldest = true;
  add("lighthouse_bytes", rally.lighthouses().bytes(), rendezvous::LighthouseBook::kBytesMax).drops_oldest =
      true;
  add("v2_history_bytes", machine.tree().history().bytes(), kV2HistoryBytesMax).drops_oldest = true;
}

rendezvous::Answer answer_with_limits(const std::vector<LimitUse>& limits) {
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
  return rendezvous::Answer::done(response.SerializeAsString());
}

}  // namespace

std::vector<LimitUse> list_limits(const StateMachine& machine, int64_t bytes_max) {
  std::vector<LimitUse> limits;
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
  const auto readable = principal->user->rights->read.first_from(*limit.prefix);
  return readable && readable->starts_with(*limit.prefix);
}

rendezvous::Answer list_quotas(const StateMachine& machine, auth::Caller caller, int64_t bytes_max) {
  std::vector<LimitUse> limits = list_limits(machine, bytes_max);
  std::erase_if(
      limits, [&](const LimitUse& limit) { return !may_see_limit(machine.auth().policy(), caller, limit); });
  return answer_with_limits(limits);
}

rendezvous::Answer show_quota(const Quota* quota) {
  std::vector<LimitUse> limits;
  if (quota != nullptr) add_quota_limits(*quota, limits);
  return answer_with_limits(limits);
}

}  // namespace rallypoint::server
