#include "server/state/space_limits.h"

#include <string>

#include "raft/base/reason.h"

namespace rallypoint::server {
namespace {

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

}  // namespace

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

Status reserve_refusal(std::string_view what, int64_t used, int64_t limit, std::string_view remedy) {
  return Status::resource_exhausted("rallypoint: this cluster has " + std::to_string(used) + " of at most " +
                                    std::to_string(limit) + " " + std::string(what) + ", and the last " +
                                    std::to_string(limit / kReserveDivisor) +
                                    " are kept for users who hold fewer than " +
                                    std::to_string(limit / kFewDivisor) + "; " + std::string(remedy));
}

}  // namespace rallypoint::server
