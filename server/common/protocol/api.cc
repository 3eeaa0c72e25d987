#include "server/common/protocol/api.h"

#include "raft/base/reason.h"

namespace rallypoint::server {

Status not_current_error(Freshness freshness) {
  return {Code::kUnavailable, "rallypoint: " + describe(freshness), Reason::kNotCurrent};
}

bool ClusterView::lacks_member_list() const {
  return members.empty() && unhealthy_cause == Reason::kDiskFull;
}

}  // namespace rallypoint::server
