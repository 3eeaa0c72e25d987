#include "server/state/space_rules.h"

#include <algorithm>
#include <boost/container/small_vector.hpp>
#include <string>
#include <utility>

#include "raft/base/yield.h"
#include "rendezvous/dispatch.h"
#include "server/state/access_rules.h"
#include "server/training/state/run_demand.h"
#include "storage/mvcc/key_index.h"
#include "storage/mvcc/row.h"

namespace rallypoint::server {
namespace {

/// A running job may go on until the bytes exceed their limit by one in so many.
constexpr int64_t kHistoryAllowanceDivisor = 4;
/// One in so many of a limit of the cluster is the reserve, and a tenth of the reserve is "few".
constexpr int64_t kReserveDivisor = 20;
constexpr int64_t kFewDivisor = 10 * kReserveDivisor;
/// No write of a run or a job adds more than this and three times its size, unless it opens an ended job.
constexpr int64_t kRunWriteOverheadMax = 64 << 10;

bool exceeds_limit(int64_t used, int64_t growth, int64_t limit) {
  return growth > 0 && growth > limit - used;
}

bool exceeds_allowance(int64_t used, int64_t limit) {
  return used - limit > limit / kHistoryAllowanceDivisor;
}

std::string quota_remedy(const Quota& quota, std::string_view resource) {
  std::string remedy = resource == "jobs"     ? "end a job"
                       : resource == "stores" ? "clear a store that 'rallypoint store list' shows"
                                              : "delete data or end jobs under this prefix";
  remedy += ", or ask root to raise the quota";
  if (resource != "bytes" || quota.old_bytes() == 0) return remedy;
  return remedy + "; " + std::to_string(quota.old_bytes()) +
         " bytes are old revisions and deleted keys, which the next compaction frees; root can start it with "
         "'rallypoint compact REVISION'";
}

Status quota_exceeded(const Quota& quota, const QuotaResource& resource, int64_t growth) {
  return Status::resource_exhausted(
             "rallypoint: the quota of the prefix '" + std::string(quota.prefix) +
             "' is exceeded: " + std::to_string(quota.use.*resource.amount) + " of " +
             std::to_string(quota.limit.*resource.amount) + " " + std::string(resource.name) + " are used" +
             (growth > 0 ? ", and this write needs " + std::to_string(growth) + " more" : "") + "; " +
             quota_remedy(quota, resource.name))
      .with_reason(Reason::kPrefixQuota);
}

Status memory_exceeded(std::string_view what, int64_t used, int64_t limit, std::string_view remedy) {
  return Status::resource_exhausted("rallypoint: out of space: " + std::string(what) + " " +
                                    std::to_string(used) + " of " + std::to_string(limit) +
                                    " bytes, and this write does not fit; " + std::string(remedy) +
                                    ", or raise --quota-backend-bytes");
}

/// Sums up what one write adds to each quota.
class QuotaGrowth {
 public:
  void add(const Quota* innermost, const SpaceUse& growth) {
    for (const Quota* quota = innermost; quota != nullptr; quota = quota->outer) {
      const auto known = std::ranges::find(sums_, quota, &Sum::first);
      (known != sums_.end() ? *known : sums_.emplace_back(quota, SpaceUse())).second += growth;
    }
  }
  [[nodiscard]] Status check() const {
    for (const auto& [quota, growth] : sums_)
      for (const QuotaResource& resource : kQuotaResources)
        if (exceeds_limit(quota->use.*resource.amount, growth.*resource.amount,
                          quota->limit.*resource.amount))
          return quota_exceeded(*quota, resource, growth.*resource.amount);
    return Status::ok();
  }

 private:
  using Sum = std::pair<const Quota*, SpaceUse>;
  boost::container::small_vector<Sum, 4> sums_;
};

/// An upper bound of the row that the put writes.
int64_t row_bytes_of_put(const etcdserverpb::PutRequest& put, const mvcc::KeyIndex& index) {
  constexpr size_t kTagsAndNumbers = 48;
  const mvcc::KeyEntry* old = put.ignore_value() ? index.find(put.key()) : nullptr;
  // The entry of a deleted key must not count, because members remove it at different times.
  const size_t contents = old != nullptr && old->exists()
                              ? old->newest.row_bytes
                              : mvcc::kRowKeyBytes + put.key().size() + put.value().size();
  return static_cast<int64_t>(contents + kTagsAndNumbers);
}

/// True if the put fits even as a new key, so that the key need not be looked up.
bool fits_as_new_key(const Quota* quota, std::string_view key, int64_t row_bytes) {
  const int64_t bytes = row_bytes + Quotas::tombstone_bytes_max(key);
  for (; quota != nullptr; quota = quota->outer)
    if (bytes > quota->limit.bytes - quota->use.bytes || quota->use.keys >= quota->limit.keys) return false;
  return true;
}

bool is_in_reserve(int64_t used, int64_t limit) {
  return used >= limit - limit / kReserveDivisor;
}

Status reserve_refusal(std::string_view what, int64_t used, int64_t limit, std::string_view remedy) {
  return Status::resource_exhausted("rallypoint: this cluster has " + std::to_string(used) + " of at most " +
                                    std::to_string(limit) + " " + std::string(what) + ", and the last " +
                                    std::to_string(limit / kReserveDivisor) +
                                    " are kept for users who hold fewer than " +
                                    std::to_string(limit / kFewDivisor) + "; " + std::string(remedy));
}

/// A user holds the jobs and stores that the user may write. `by_run` maps names to entries with a use().
template <class Map>
bool holds_many(const auth::User& user, const Map& by_run, int64_t SpaceUse::*amount, int64_t limit) {
  int64_t held = 0;
  for (auto it = by_run.begin(); it != by_run.end() && held < limit / kFewDivisor;) {
    yield_point();
    const std::string key = std::string(auth::kJobsPrefix) + it->first;
    const auto writable = user.rights->write.first_from(key);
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

SpaceRules::SpaceRules(const StateMachine& machine, const pb::Command& command)
    : machine_(machine),
      is_in_force_(machine.cluster_version() >= since::kQuotas),
      caller_(auth::Caller{command.caller()}),
      bytes_max_(command.bytes_max() > 0 ? command.bytes_max() : INT64_MAX) {}

const auth::User* SpaceRules::restricted_user() const {
  const auth::Policy& policy = machine_.auth().policy();
  const auth::Principal* principal = policy.enabled ? policy.find(caller_) : nullptr;
  return principal == nullptr || principal->user->rights->is_root ? nullptr : principal->user.get();
}

Status SpaceRules::check_puts(std::span<const etcdserverpb::PutRequest* const> puts) const {
  if (!is_in_force_) return Status::ok();
  const mvcc::Keyspace& keyspace = machine_.v3().keyspace();
  QuotaGrowth growth;
  int64_t bytes = 0;
  for (const etcdserverpb::PutRequest* put : puts) {
    const int64_t row_bytes = row_bytes_of_put(*put, keyspace.index());
    bytes += row_bytes;
    const Quota* quota = machine_.quotas().of_key(put->key());
    if (quota == nullptr || (puts.size() == 1 && fits_as_new_key(quota, put->key(), row_bytes))) continue;
    const mvcc::KeyEntry* old = keyspace.index().find(put->key());
    const int64_t keys = old == nullptr || !old->exists() ? 1 : 0;
    growth.add(quota, {.bytes = row_bytes + keys * Quotas::tombstone_bytes_max(put->key()), .keys = keys});
  }
  RALLY_RETURN_IF_ERROR(growth.check());
  if (bytes == 0 || keyspace.has_room(bytes, bytes_max_)) return Status::ok();
  return Status::of(Reason::kNoSpace);
}

Status SpaceRules::check_grant() const {
  if (!is_in_force_) return Status::ok();
  const lease::Lessor& lessor = machine_.v3().lessor();
  const auto used = static_cast<int64_t>(lessor.size());
  const int64_t limit = machine_.v3().leases_max();
  const char* const remedy = "revoke leases that are not needed";
  if (used >= limit)
    return Status::resource_exhausted("rallypoint: this cluster has " + std::to_string(used) +
                                      " leases, which is the most; " + remedy);
  const auth::User* user = restricted_user();
  if (user == nullptr) return Status::ok();
  const int64_t held = lessor.count_of(static_cast<uint64_t>(user->id));
  if (held >= limit / kLeaseShareDivisor)
    return Status::resource_exhausted("rallypoint: the user '" + user->name + "' has " +
                                      std::to_string(held) + " leases, which is the most for one user; " +
                                      remedy);
  if (!is_in_reserve(used, limit) || held < limit / kFewDivisor) return Status::ok();
  return reserve_refusal("leases", used, limit, remedy);
}

Status SpaceRules::check(const v2::WriteRequest& request) const {
  if (!is_in_force_) return Status::ok();
  const v2::Tree& tree = machine_.tree();
  QuotaGrowth growth;
  int64_t bytes = 0;
  tree.visit_growth(request, [&](std::string_view path, const SpaceUse& change) {
    growth.add(machine_.quotas().of_path(path), change);
    bytes += change.bytes;
  });
  Status status = growth.check();
  if (status.is_ok() && exceeds_limit(tree.bytes(), bytes, bytes_max_))
    status = memory_exceeded("the v2 keys take", tree.bytes(), bytes_max_, "delete v2 keys");
  return status.is_ok() || tree.would_fail(request) ? Status::ok() : status;
}

Status SpaceRules::check_rally(rendezvous::Kind kind, std::string_view request) const {
  const bool is_store_call = kind == rendezvous::Kind::kStoreCall;
  // What a member proposes has bounds of its own, unless it acts for the clients of a TCPStore port.
  if (!is_in_force_ || (caller_ == auth::Caller::kMember && !is_store_call)) return Status::ok();
  const RallyState& rally = machine_.rally();
  const Quotas& quotas = machine_.quotas();
  const Quota* const innermost = quotas.all().empty() ? nullptr : quotas.of_run(run_named_by(request));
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

Status SpaceRules::check_store_reserves(const SpaceUse& growth) const {
  const rendezvous::WorkerStore& store = machine_.rally().store();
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
      holds_many(*user, store.all(), &SpaceUse::stores, store.stores_max()))
    return reserve_refusal("worker stores", store.counted_stores(), store.stores_max(), remedy);
  if (growth.bytes > 0 && is_in_reserve(store.use().bytes, store.bytes_max()) &&
      holds_many(*user, store.all(), &SpaceUse::bytes, store.bytes_max()))
    return reserve_refusal("bytes in worker stores", store.use().bytes, store.bytes_max(), remedy);
  return Status::ok();
}

Status SpaceRules::check_job_reserve() const {
  const RallyState& rally = machine_.rally();
  constexpr int64_t kLimit = rendezvous::RunBook::kRunsMax;
  const auth::User* user = is_in_reserve(jobs_or_runs(rally), kLimit) ? restricted_user() : nullptr;
  if (user == nullptr || !holds_many(*user, rally.jobs().all(), &SpaceUse::jobs, kLimit)) return Status::ok();
  return reserve_refusal("jobs", jobs_or_runs(rally), kLimit, "cancel jobs that are not needed");
}

}  // namespace rallypoint::server
