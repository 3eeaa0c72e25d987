#include "server/state/space_rules.h"

#include <string>

#include "raft/base/reason.h"
#include "server/state/space_limits.h"
#include "storage/mvcc/key_index.h"
#include "storage/mvcc/row.h"

namespace rallypoint::server {
namespace {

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

}  // namespace

SpaceRules::SpaceRules(const StateMachine& machine, const pb::Command& command)
    : machine_(machine),
      is_in_force_(machine.cluster_version() >= since::kQuotas),
      caller_(auth::Caller{command.caller()}),
      bytes_max_(command.bytes_max() > 0 ? command.bytes_max() : INT64_MAX) {}

const auth::User* SpaceRules::restricted_user() const {
  const auth::Policy& policy = machine_.auth().policy();
  const auth::Principal* principal = policy.enabled ? policy.find(caller_) : nullptr;
  return principal == nullptr || principal->user->is_root ? nullptr : principal->user.get();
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

}  // namespace rallypoint::server
