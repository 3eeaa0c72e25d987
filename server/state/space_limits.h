// The tests and errors that all rules about space share: those of the store (server/state/space_rules.h) and
// those of the service. They are replicated rules. Pure.
#pragma once

#include <algorithm>
#include <boost/container/small_vector.hpp>
#include <cstdint>
#include <string_view>
#include <utility>

#include "server/state/quotas.h"

namespace rallypoint::server {

/// One in so many of a limit of the cluster is the reserve, and a tenth of the reserve is "few".
inline constexpr int64_t kReserveDivisor = 20;
inline constexpr int64_t kFewDivisor = 10 * kReserveDivisor;

inline bool exceeds_limit(int64_t used, int64_t growth, int64_t limit) {
  return growth > 0 && growth > limit - used;
}

inline bool is_in_reserve(int64_t used, int64_t limit) {
  return used >= limit - limit / kReserveDivisor;
}

Status quota_exceeded(const Quota& quota, const QuotaResource& resource, int64_t growth);
Status memory_exceeded(std::string_view what, int64_t used, int64_t limit, std::string_view remedy);
Status reserve_refusal(std::string_view what, int64_t used, int64_t limit, std::string_view remedy);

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

}  // namespace rallypoint::server
