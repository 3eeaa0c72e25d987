// Logs each alarm when it is raised and when it is cleared, so that every member's log shows why writes fail.
#pragma once

#include <vector>

#include "server/common/protocol/api.h"

namespace rallypoint::server {

/// `before` has the alarms of the previous view. It is empty at the start, so a restart logs them again.
void log_alarm_changes(const std::vector<ClusterView::Alarm>& before, const ClusterView& view);

}  // namespace rallypoint::server
