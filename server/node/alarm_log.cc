#include "server/node/alarm_log.h"

#include <algorithm>
#include <utility>

#include "server/common/obs/logging.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {

void log_alarm_changes(const std::vector<ClusterView::Alarm>& before, const ClusterView& view) {
  for (const etcdserverpb::AlarmType type : {etcdserverpb::NOSPACE, etcdserverpb::CORRUPT}) {
    const bool was_raised = std::ranges::count(before, int{type}, &ClusterView::Alarm::type) != 0;
    const bool is_raised = std::ranges::count(view.alarms, int{type}, &ClusterView::Alarm::type) != 0;
    if (was_raised == is_raised) continue;
    if (was_raised)
      log_info("an alarm was cleared", {{"type", etcdserverpb::AlarmType_Name(type)}});
    else if (type == etcdserverpb::NOSPACE && std::cmp_less(view.db_bytes_in_use, view.quota_bytes / 2))
      log_error(
          "the alarm NOSPACE is raised, so puts fail with 'database space exceeded'; 'rallypoint status' "
          "names "
          "the disks that are full; if there is none, one write was larger than the quota has room for",
          {{"used_bytes", view.db_bytes_in_use}, {"quota_bytes", view.quota_bytes}});
    else if (type == etcdserverpb::NOSPACE)
      log_error(
          "the quota is full (alarm NOSPACE), so puts fail with 'database space exceeded'; delete keys and "
          "run "
          "'rallypoint compact REVISION', or raise --quota-backend-bytes; a full disk raises this alarm too, "
          "and 'rallypoint status' then names it",
          {{"used_bytes", view.db_bytes_in_use}, {"quota_bytes", view.quota_bytes}});
    else
      log_error("the alarm CORRUPT is raised, so writes fail; run 'rallypoint doctor'");
  }
}

}  // namespace rallypoint::server
