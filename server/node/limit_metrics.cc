#include "server/node/limit_metrics.h"

#include <optional>

#include "server/common/obs/metrics_page.h"
#include "server/state/limit_list.h"

namespace rallypoint::server {
namespace {

/// A prefix is valid UTF-8, because it came in a string of protobuf.
std::string labels_of_limit(const LimitUse& limit) {
  const std::string prefix = limit.prefix ? metric_label("prefix", *limit.prefix) + "," : "";
  return "{" + prefix + metric_label("resource", limit.resource) + "}";
}

}  // namespace

void append_limit_metrics(std::string& out, std::vector<LimitUse> limits, const auth::Policy& policy,
                          auth::Caller caller) {
  // A limit that drops the oldest data is full in normal operation, so nobody needs to watch it.
  std::erase_if(limits, [&](const LimitUse& limit) {
    return limit.drops_oldest || (limit.prefix && !may_see_limit(policy, caller, limit));
  });
  MetricsPage page(out);
  const auto add = [&](std::string_view name, bool of_quotas, std::string_view help, const auto& value_of) {
    page.describe(name, "gauge", help);
    for (const LimitUse& limit : limits)
      if (const std::optional<int64_t> value = value_of(limit);
          value && limit.prefix.has_value() == of_quotas)
        page.value(name, static_cast<double>(*value), labels_of_limit(limit));
  };
  const auto used = [](const LimitUse& limit) { return limit.used; };
  const auto allowed = [](const LimitUse& limit) { return limit.limit; };
  const auto old_bytes = [](const LimitUse& limit) {
    return limit.resource == "bytes" ? std::optional(limit.old_bytes) : std::nullopt;
  };
  add("rallypoint_quota_used", true, "What the data under the prefix of a quota uses.", used);
  add("rallypoint_quota_limit", true, "What the data under the prefix of a quota may use.", allowed);
  add("rallypoint_quota_old_bytes", true, "Of the used bytes, those that a compaction frees.", old_bytes);
  add("rallypoint_capacity_used", false, "What all clients together use.", used);
  add("rallypoint_capacity_limit", false, "What all clients together may use.", allowed);
}

}  // namespace rallypoint::server
