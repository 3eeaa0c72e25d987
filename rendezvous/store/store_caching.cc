#include "rendezvous/store/store_caching.h"

#include <algorithm>

#include "raft/base/yield.h"
#include "rendezvous/tcpstore/cache_rules.h"

namespace rallypoint::rendezvous {
namespace {

/// When a table reaches one of these, no further pattern becomes cacheable. The second bound is for programs
/// that keep changing keys with new names, because each revocation delays them.
constexpr size_t kPatternsMax = 1024;
constexpr size_t kRevokedPatternsMax = 32;

bool can_add_pattern(const StoreTable& table, const std::string& pattern) {
  // The table of attempt 0 outlives jobs, so a revocation there would last for ever.
  return table.attempt() != 0 && !table.patterns().contains(pattern) &&
         table.patterns().size() < kPatternsMax && table.revoked_patterns() < kRevokedPatternsMax;
}

}  // namespace

Answer ask_cache(const StoreTable& table, const v1::StoreRequest& request) {
  const std::string pattern = tcpstore::pattern_of(request.keys(0));
  if (request.amount() == 0 && can_add_pattern(table, pattern)) return Answer::log();
  v1::StoreResponse response;
  response.set_number(table.cache_id(pattern));
  if (request.amount() != 0 && request.amount() == response.number())
    return Answer::wait({table.revocation_wait_key(), table.prefix()});
  return Answer::done(response.SerializeAsString());
}

Answer apply_cache(StoreTable& table, const v1::StoreRequest& request, Instant now,
                   storage::WriteBatch& rows) {
  const std::string pattern = tcpstore::pattern_of(request.keys(0));
  // A downgrade removes patterns. With the time as the id, agents notice that even after another upgrade.
  if (request.amount() == 0 && can_add_pattern(table, pattern))
    table.set_cache_id(pattern, std::max<int64_t>(now.us, 1), rows);
  return ask_cache(table, request);
}

Answer ask_fetch(const StoreTable& table, const v1::StoreRequest& request) {
  v1::StoreResponse response;
  response.set_number(table.cache_id(tcpstore::pattern_of(request.keys(0))));
  size_t bytes = 0;
  for (int i = 1; response.number() != 0 && i < request.keys_size() && bytes < tcpstore::kFetchBytesMax;
       ++i) {
    yield_point();
    const std::string* value = table.find(request.keys(i));
    response.add_present(value != nullptr);
    if (value == nullptr) continue;
    response.add_values(*value);
    bytes += value->size();
  }
  return Answer::done(response.SerializeAsString());
}

}  // namespace rallypoint::rendezvous
