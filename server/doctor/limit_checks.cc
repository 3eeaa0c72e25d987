// The check "limits": quotas for prefixes, and the limits of the cluster apart from that of the v3 keys.
#include <fmt/format.h>

#include <algorithm>

#include "server/doctor/check.h"

namespace rallypoint::server::doctor {
namespace {

/// Limits are reported from this share on.
constexpr double kNearlyFullLimit = 0.8;
/// Further ones are left out of a report.
constexpr int kReportedLimitsMax = 100;

std::string limit_amount_text(const Report::Limit& limit, int64_t amount) {
  return limit.resource().ends_with("bytes") ? bytes_text(static_cast<uint64_t>(amount))
                                             : std::to_string(amount);
}

std::string limit_remedy(const Report::Limit& limit, bool is_compacted) {
  if (!limit.has_prefix())
    return limit.resource() == "v2_bytes" || limit.resource() == "job_bytes"
               ? "Delete data, or raise --quota-backend-bytes on all members."
               : "Delete data, and give each team a quota with `rallypoint quota set`.";
  const std::string remedy = "Delete data under the prefix, or raise the quota with `rallypoint quota set`.";
  if (limit.old_bytes() == 0) return remedy;
  return fmt::format("{} Old revisions take {}, which `rallypoint compact REVISION` frees.{}", remedy,
                     bytes_text(static_cast<uint64_t>(limit.old_bytes())),
                     is_compacted ? "" : " Only root may compact, so consider --auto-compaction-retention.");
}

}  // namespace

void report_limits(const std::vector<LimitUse>& limits, Report& report) {
  for (const LimitUse& use : limits) {
    if (!use.limit || use.used == 0 || use.drops_oldest || use.resource == "v3_bytes") continue;
    if (static_cast<double>(use.used) < kNearlyFullLimit * static_cast<double>(*use.limit)) continue;
    if (report.nearly_full_limits_size() == kReportedLimitsMax) return;
    Report::Limit& limit = *report.add_nearly_full_limits();
    if (use.prefix) limit.set_prefix(*use.prefix);
    limit.set_resource(std::string(use.resource));
    limit.set_used(use.used);
    limit.set_limit(*use.limit);
    limit.set_old_bytes(use.old_bytes);
  }
}

std::string check_limits(Check& check) {
  const Report& report = check.newest();
  const bool is_compacted = std::ranges::any_of(
      check.reporters(), [](const Examined* member) { return member->report().compacts_automatically(); });
  for (const Report::Limit& limit : report.nearly_full_limits()) {
    const std::string owner = limit.has_prefix() ? "The quota of '" + limit.prefix() + "'" : "The cluster";
    // A full quota stops one team as intended, so it is no error of the cluster.
    const bool is_error = !limit.has_prefix() && limit.used() >= limit.limit();
    check.add(is_error ? v1::Finding::ERROR : v1::Finding::WARNING,
              fmt::format("{} is {} its limit for {}: {} of {} are used.", owner,
                          limit.used() < limit.limit() ? "near" : "at", limit.resource(),
                          limit_amount_text(limit, limit.used()), limit_amount_text(limit, limit.limit())),
              check.with_quorum(limit_remedy(limit, is_compacted)));
  }
  return "The quotas for prefixes and the other limits have room.";
}

}  // namespace rallypoint::server::doctor
