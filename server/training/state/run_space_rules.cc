#include "server/training/state/run_space_rules.h"

#include "raft/base/reason.h"
#include "raft/base/yield.h"
#include "rendezvous/dispatch.h"
#include "server/state/access_rules.h"
#include "server/state/space_limits.h"
#include "server/training/state/run_demand.h"
#include "server/training/state/run_quotas.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {
namespace {

/// A running job may go on until the bytes exceed their limit by one in so many.
constexpr int64_t kHistoryAllowanceDivisor = 4;
/// No write of a run or a job adds more than this and three times its size, unless it opens an ended job.
constexpr int64_t kRunWriteOverheadMax = 64 << 10;

bool exceeds_allowance(int64_t used, int64_t limit) {
  return used - limit > limit / kHistoryAllowanceDivisor;
}

/// A user holds the jobs and stores that the user may write. `by_run` maps names to entries with a use().
template <class Map>
bool holds_many(const auth::Rights& rights, const Map& by_run, int64_t SpaceUse::* amount, int64_t limit) {
  int64_t held = 0;
  for (auto it = by_run.begin(); it != by_run.end() && held < limit / kFewDivisor;) {
    yield_point();
    const std::string key = std::string(auth::kJobsPrefix) + it->first;
    const auto writable = rights.write.first_from(key);
    if (!writable || !writable->starts_with(auth::kJobsPrefix)) break;
    if (*writable == key)
      held += (it++)->second.use().*amount;
    else
      it = by_run.lower_bound(writable->substr(auth::kJobsPrefix.size()));
  }
  return held >= limit / kFewDivisor;
}

/// Runs and jobs have limits of their own, and a closed run counts until it is forgotten.
int64_t jobs_or_runs(const RallyState& rally) {
  return static_cast<int64_t>(std::max(rally.jobs().unfinished().size(), rally.runs().size()));
}

}  // namespace

Status RunSpaceRules::check_write(rendezvous::Kind kind, std::string_view request) const {
  const bool is_store_call = kind == rendezvous::Kind::kStoreCall;
  // What a member proposes has bounds of its own, unless it acts for the clients of a TCPStore port.
  if (!is_in_force_ || (caller_ == auth::Caller::kMember && !is_store_call)) return Status::ok();
  const RallyState& rally = rally_of(machine_);
  const Quotas& quotas = machine_.quotas();
  const Quota* const innermost = quotas.all().empty() ? nullptr : quota_of_run(quotas, run_named_by(request));
  const auto job_bytes = static_cast<int64_t>(rally.jobs().open_bytes() + rally.runs().open_bytes());

  // Far from all limits, the request need not be parsed twice.
  const rendezvous::WorkerStore& store = rally.store();
  const int64_t growth_max = kRunWriteOverheadMax + 3 * static_cast<int64_t>(request.size()) +
                             static_cast<int64_t>(rally.jobs().ended_bytes());
  const bool is_near_limit = is_store_call
                                 ? is_in_reserve(store.counted_stores(), store.stores_max()) ||
                                       is_in_reserve(store.use().bytes, store.bytes_max())
                                 : is_in_reserve(jobs_or_runs(rally), rendezvous::RunBook::kRunsMax) ||
                                       exceeds_limit(job_bytes, growth_max, bytes_max_);
  if (innermost == nullptr && !is_near_limit) return Status::ok();

  const RunDemand demand =
      demand_of(rendezvous::method_of(kind, machine_.cluster_version()).kind, request, rally);
  QuotaGrowth growth;
  growth.add(innermost, demand.growth);
  RALLY_RETURN_IF_ERROR(growth.check());
  for (const Quota* quota = innermost; quota != nullptr && demand.adds_history; quota = quota->outer)
    if (exceeds_allowance(quota->use.bytes, quota->limit.bytes))
      return quota_exceeded(*quota, kQuotaResources[0], 0);
  if (is_store_call) return check_store_reserves(demand.growth);
  if (exceeds_limit(job_bytes, demand.growth.bytes, bytes_max_) ||
      (demand.adds_history && exceeds_allowance(job_bytes, bytes_max_)))
    return memory_exceeded("the jobs that have not ended take", job_bytes, bytes_max_,
                           "end jobs or erase their parameters");
  return demand.growth.jobs > 0 ? check_job_reserve() : Status::ok();
}

Status RunSpaceRules::check_store_reserves(const SpaceUse& growth) const {
  const rendezvous::WorkerStore& store = rally_of(machine_).store();
  const char* const remedy =
      "'rallypoint store list' shows the stores, and 'rallypoint store clear RUN' removes one";
  if (exceeds_limit(store.use().bytes, growth.bytes, store.bytes_max()))
    return Status::resource_exhausted(
               "the worker stores of this cluster are full: " + std::to_string(store.use().bytes) +
               " bytes of at most " + std::to_string(store.bytes_max()) + "; " + remedy)
        .with_reason(Reason::kAllStoresFull);
  const auth::User* user = restricted_user();
  if (user == nullptr) return Status::ok();
  if (growth.stores > 0 && is_in_reserve(store.counted_stores(), store.stores_max()) &&
      holds_many(*machine_.auth().policy().rights_of(*user), store.all(), &SpaceUse::stores,
                 store.stores_max()))
    return reserve_refusal("worker stores", store.counted_stores(), store.stores_max(), remedy);
  if (growth.bytes > 0 && is_in_reserve(store.use().bytes, store.bytes_max()) &&
      holds_many(*machine_.auth().policy().rights_of(*user), store.all(), &SpaceUse::bytes,
                 store.bytes_max()))
    return reserve_refusal("bytes in worker stores", store.use().bytes, store.bytes_max(), remedy);
  return Status::ok();
}

Status RunSpaceRules::check_job_reserve() const {
  const RallyState& rally = rally_of(machine_);
  constexpr int64_t kLimit = rendezvous::RunBook::kRunsMax;
  const auth::User* user = is_in_reserve(jobs_or_runs(rally), kLimit) ? restricted_user() : nullptr;
  if (user == nullptr ||
      !holds_many(*machine_.auth().policy().rights_of(*user), rally.jobs().all(), &SpaceUse::jobs, kLimit))
    return Status::ok();
  return reserve_refusal("jobs", jobs_or_runs(rally), kLimit, "cancel jobs that are not needed");
}

}  // namespace rallypoint::server
