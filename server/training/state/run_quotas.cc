#include "server/training/state/run_quotas.h"

#include <algorithm>
#include <map>

#include "raft/base/yield.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {

Quota* quota_of_run(const Quotas& quotas, std::string_view run) {
  return quotas.all().empty() ? nullptr : quotas.of_key(std::string(auth::kJobsPrefix).append(run));
}

std::string_view team_of_run(const Quotas& quotas, std::string_view run) {
  std::string_view team;
  for (const Quota* quota = quota_of_run(quotas, run); quota != nullptr; quota = quota->outer)
    if (quota->prefix.size() > auth::kJobsPrefix.size())
      team = quota->prefix.substr(auth::kJobsPrefix.size());
  return team;
}

RunFilter choose_ended_jobs(const Quotas& quotas, int64_t SpaceUse::* amount, int64_t total) {
  std::map<std::string_view, SpaceUse> held;
  int64_t most = total;  // After the first loop, it is what no quota covers.
  for (const auto& [prefix, quota] : quotas.all()) {
    if (quota.use.ended_bytes == 0) continue;
    held[prefix] += quota.use;
    if (quota.outer != nullptr)
      held[quota.outer->prefix] += SpaceUse() - quota.use;
    else
      most -= quota.use.*amount;
  }
  const Quota* chosen = nullptr;
  for (const auto& [prefix, use] : held) {
    if (use.ended_jobs < 2 || use.*amount <= most) continue;
    most = use.*amount;
    chosen = quotas.of_key(prefix);
  }
  if (chosen == nullptr) return nullptr;
  const std::string_view start =
      chosen->prefix.substr(std::min(chosen->prefix.size(), auth::kJobsPrefix.size()));
  return [&quotas, chosen, start](std::string_view run) {
    return run.starts_with(start) && quota_of_run(quotas, run) == chosen;
  };
}

SpaceUse use_of_runs_under(std::string_view prefix, const RallyState& rally) {
  SpaceUse use;
  const size_t shared = std::min(prefix.size(), auth::kJobsPrefix.size());
  if (prefix.substr(0, shared) != auth::kJobsPrefix.substr(0, shared)) return use;
  const std::string_view start = prefix.substr(shared);
  const auto count = [&](const auto& by_name) {
    for (auto it = by_name.lower_bound(start); it != by_name.end() && it->first.starts_with(start); ++it) {
      yield_point();
      use += it->second.use();
    }
  };
  count(rally.runs().runs());
  count(rally.jobs().all());
  count(rally.store().all());
  return use;
}

}  // namespace rallypoint::server
