// WorkTimes: how long this member took to execute requests, for /metrics. The node loop writes it
// (server/node/work_timer.h), and any thread may read it.
#pragma once

#include <array>
#include <string_view>

#include "server/common/obs/histogram.h"

namespace rallypoint::server {

/// The labels of etcd_server_apply_duration_seconds.
struct ApplyLabels {
  std::string_view version, op;
};
/// The first ones are in the order of V3WriteKind, and those of v2 in the order of pb::V2Write::method.
inline constexpr ApplyLabels kApplyLabels[] = {
    {"v3", "Put"},        {"v3", "DeleteRange"},     {"v3", "Txn"},   {"v3", "Compaction"},
    {"v3", "LeaseGrant"}, {"v3", "LeaseRevoke"},     {"v3", "Alarm"}, {"v3", "DowngradeInfoSet"},
    {"v3", "Auth"},       {"v3", "RunToken"},        {"v2", "PUT"},   {"v2", "POST"},
    {"v2", "DELETE"},     {"rallypoint.v1", "Write"}};
inline constexpr size_t kFirstV2Apply = 10, kRallyApply = 13;

struct WorkTimes {
  std::array<HistogramsBySuccess, std::size(kApplyLabels)> applies;
  HistogramsBySuccess ranges;
};

}  // namespace rallypoint::server
