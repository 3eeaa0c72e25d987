// The defaults of those server options that lower layers also use as defaults of their own settings.
// The rows in server/common/config/options_table.cc refer to them. All other defaults stand in those rows.
#pragma once

#include <cstdint>
#include <string_view>

#include "raft/base/units.h"

namespace rallypoint::option_defaults {

inline constexpr std::string_view kListenPeerUrl = "http://localhost:2380";
inline constexpr Duration kElectionTimeout = Duration::seconds(1);
inline constexpr uint64_t kSnapshotCount = 10'000;
inline constexpr uint64_t kMaxRequestBytes = 3 << 19;
inline constexpr int64_t kQuotaBackendBytes = int64_t{2} << 30;
inline constexpr uint64_t kMaxTxnOps = 128;
inline constexpr Duration kWatchProgressNotifyInterval = Duration::seconds(600);
inline constexpr uint64_t kMaxClientConnections = 20'000;
inline constexpr uint32_t kMaxConcurrentStreams = 10'000;
inline constexpr Duration kGrpcKeepaliveInterval = Duration::seconds(7200);
inline constexpr Duration kGrpcKeepaliveTimeout = Duration::seconds(20);
inline constexpr Duration kWarningApplyDuration = Duration::millis(100);

}  // namespace rallypoint::option_defaults
