#include "server/state/quotas.h"

#include <algorithm>
#include <utility>

#include "raft/base/yield.h"
#include "rendezvous/quota.pb.h"
#include "server/state/rows.h"
#include "storage/mvcc/key_index.h"
#include "storage/mvcc/keyspace.h"
#include "storage/mvcc/row.h"
#include "storage/service/row_hash.h"

namespace rallypoint::server {
namespace {

std::string quota_row_key(std::string_view prefix) {
  return std::string(rows::kQuota).append(prefix);
}

/// Takes over the limits that the request has.
Status merge_quota_limits(const v1::SetQuotaRequest& request, SpaceUse& limit) {
  const std::array<std::pair<bool, int64_t>, kQuotaResources.size()> given{
      {{request.has_bytes(), request.bytes()},
       {request.has_keys(), request.keys()},
       {request.has_jobs(), request.jobs()},
       {request.has_stores(), request.stores()}}};
  for (size_t i = 0; i < given.size(); ++i) {
    const auto [is_given, amount] = given[i];
    if (amount < -1)
      return Status::invalid_argument(std::string(kQuotaResources[i].name) + ": " + std::to_string(amount) +
                                      "; allowed are 0 or more, and -1 for no limit");
    if (is_given) limit.*kQuotaResources[i].amount = amount == -1 ? Quota::kNoLimit : amount;
  }
  return Status::ok();
}

std::string encode_quota_limits(const SpaceUse& limit) {
  v1::SetQuotaRequest row;
  row.set_bytes(limit.bytes);
  row.set_keys(limit.keys);
  row.set_jobs(limit.jobs);
  row.set_stores(limit.stores);
  return row.SerializeAsString();
}

/// The row bytes of the version that the event has replaced. It must have replaced one.
int64_t replaced_row_bytes(const mvcc::Event& event, const mvcc::KeyIndex& index) {
  const mvcc::KeyEntry& entry = *index.find(event.key.view());
  // The first case saves a search through all versions of a key that is written often.
  if (entry.newest.revision() == event.revision) return entry.older->rbegin()->row_bytes;
  return entry.before(event.revision)->row_bytes;
}

}  // namespace

void OldBytes::add(int64_t freed_at, int64_t bytes) {
  added_ += bytes;
  if (steps_.empty() || steps_.back().freed_at != freed_at)
    steps_.push_back({freed_at, added_});
  else
    steps_.back().added = added_;
}

int64_t OldBytes::compact(int64_t revision) {
  const auto kept = std::partition_point(steps_.begin(), steps_.end(),
                                         [&](const Step& step) { return step.freed_at <= revision; });
  if (kept == steps_.begin()) return 0;
  const int64_t before = std::exchange(freed_, std::prev(kept)->added);
  steps_.erase(steps_.begin(), kept);
  return freed_ - before;
}

int64_t Quotas::tombstone_bytes_max(std::string_view key) {
  constexpr size_t kTagsAndNumbers = 16;  // of the key's length and the revision
  return static_cast<int64_t>(key.size() + mvcc::kRowKeyBytes + kTagsAndNumbers);
}

Status Quotas::load(const storage::EngineView& view, const QuotaSources& sources) {
  bool is_intact = true;
  RALLY_RETURN_IF_ERROR(view.scan(rows::kQuota, rows::end_of(rows::kQuota), [&](auto key, auto value) {
    v1::SetQuotaRequest row;
    Quota& quota = add(std::string(key.substr(rows::kQuota.size())), sources);
    is_intact = row.ParseFromArray(value.data(), static_cast<int>(value.size())) &&
                merge_quota_limits(row, quota.limit).is_ok();
    return is_intact;
  }));
  link_nested();
  return is_intact ? Status::ok() : Status::data_loss("a quota row of the state is malformed");
}

Quota& Quotas::add(const std::string& prefix, const QuotaSources& sources) {
  auto& [key, quota] = *quotas_.try_emplace(prefix).first;
  quota.prefix = key;
  count_existing_data(quota, sources);
  return quota;
}

Status Quotas::set(const v1::SetQuotaRequest& request, const QuotaSources& sources) {
  const std::string& prefix = request.prefix();
  if (prefix.size() > kPrefixBytesMax)
    return Status::invalid_argument("prefix: has " + std::to_string(prefix.size()) + " bytes; at most " +
                                    std::to_string(kPrefixBytesMax) + " are allowed");
  const auto known = quotas_.find(prefix);
  const bool is_new = known == quotas_.end();
  if (request.remove()) {
    if (is_new)
      return Status::not_found("there is no quota for the prefix '" + prefix +
                               "'; 'rallypoint quota list' shows the quotas");
    quotas_.erase(known);
    rows_.erase(quota_row_key(prefix));
  } else {
    if (is_new && quotas_.size() >= kQuotasMax)
      return Status::resource_exhausted("there are " + std::to_string(quotas_.size()) +
                                        " quotas, which is the most; remove one first");
    SpaceUse limit = is_new ? Quota().limit : known->second.limit;
    RALLY_RETURN_IF_ERROR(merge_quota_limits(request, limit));
    (is_new ? add(prefix, sources) : known->second).limit = limit;
    rows_.put(quota_row_key(prefix), encode_quota_limits(limit));
  }
  link_nested();
  return Status::ok();
}

void Quotas::clear() {
  for (const auto& [prefix, quota] : quotas_) rows_.erase(quota_row_key(prefix));
  quotas_.clear();
  link_nested();
}

void Quotas::suspend() {
  for (const auto& [prefix, quota] : quotas_)
    rows_.put(std::string(rows::kSuspendedQuota) + prefix, encode_quota_limits(quota.limit));
}

Status Quotas::resume(const storage::EngineView& view, const QuotaSources& sources) {
  bool is_intact = true;
  RALLY_RETURN_IF_ERROR(
      view.scan(rows::kSuspendedQuota, rows::end_of(rows::kSuspendedQuota), [&](auto key, auto value) {
        v1::SetQuotaRequest request;
        is_intact = request.ParseFromArray(value.data(), static_cast<int>(value.size()));
        request.set_prefix(std::string(key.substr(rows::kSuspendedQuota.size())));
        if (is_intact && !quotas_.contains(request.prefix()) && quotas_.size() < kQuotasMax)
          is_intact = set(request, sources).is_ok();
        rows_.erase(std::string(key));
        return is_intact;
      }));
  return is_intact ? Status::ok() : Status::data_loss("a suspended quota of the state is malformed");
}

void Quotas::link_nested() {
  last_found_ = nullptr;
  Quota* previous = nullptr;
  for (auto& [prefix, quota] : quotas_) {
    while (previous != nullptr && !prefix.starts_with(previous->prefix)) previous = previous->outer;
    quota.has_inner = false;
    if (previous != nullptr) previous->has_inner = true;
    quota.outer = std::exchange(previous, &quota);
  }
}

uint64_t Quotas::digest() const {
  uint64_t sum = 0;
  for (const auto& [prefix, quota] : quotas_)
    sum += service::row_hash(prefix, encode_quota_limits(quota.limit) + encode_quota_limits(quota.use));
  return sum;
}

/// Every prefix of the key also begins the last quota that is not behind the key.
Quota* Quotas::of_key(std::string_view key) const {
  if (last_found_ != nullptr && !last_found_->has_inner && key.starts_with(last_found_->prefix))
    return last_found_;
  const auto behind = quotas_.upper_bound(key);
  if (behind == quotas_.begin()) return nullptr;
  auto* quota = const_cast<Quota*>(&std::prev(behind)->second);
  while (quota != nullptr && !key.starts_with(quota->prefix)) quota = quota->outer;
  return last_found_ = quota;
}

Quota* Quotas::of_path(std::string_view path) const {
  if (quotas_.empty()) return nullptr;
  return of_key(path == "/" ? std::string(path) : std::string(path.substr(0, kPrefixBytesMax)) + '/');
}

void Quotas::count_events(const std::vector<mvcc::Event>& events, const mvcc::Keyspace& keyspace) {
  if (quotas_.empty()) return;
  for (const mvcc::Event& event : events) {
    yield_point();
    Quota* quota = of_key(event.key.view());
    if (quota == nullptr) continue;
    const auto row_bytes = static_cast<int64_t>(event.kv.size() + mvcc::kRowKeyBytes);
    const int64_t replaced = event.is_create ? 0 : replaced_row_bytes(event, keyspace.index());
    const int64_t keys = event.is_create ? 1 : event.is_delete ? -1 : 0;
    for (; quota != nullptr; quota = quota->outer) {
      quota->use += {.bytes = row_bytes + keys * tombstone_bytes_max(event.key.view()), .keys = keys};
      if (!event.is_create) quota->old_puts.add(event.revision.main, replaced);
      if (event.is_delete) quota->tombstones.add(event.revision.main + 1, row_bytes);
    }
  }
}

void Quotas::count_compaction(int64_t revision) {
  for (auto& [prefix, quota] : quotas_)
    quota.use.bytes -= quota.old_puts.compact(revision) + quota.tombstones.compact(revision);
}

void Quotas::count_path(std::string_view path, const SpaceUse& change) {
  for (Quota* quota = of_path(path); quota != nullptr; quota = quota->outer) quota->use += change;
}

}  // namespace rallypoint::server
