#include "server/config/limit_options.h"

#include <algorithm>

#include "raft/base/option_text.h"
#include "server/system/memory.h"

namespace rallypoint::server {
namespace {

/// etcd's two options: what is counted, and how much of it is kept.
void take_auto_compaction(OptionValues values, AutoCompaction& out, OptionError& mistake) {
  const char* const kRetention = "auto-compaction-retention";
  std::string mode = "periodic";
  if (const auto found = values.find("auto-compaction-mode"); found != values.end() && !found->second.empty()) mode = found->second;
  if (mode != "periodic" && mode != "revision") return mistake.set("--auto-compaction-mode: \"" + mode + "\" is not one of periodic, revision");
  const auto found = values.find(kRetention);
  if (found == values.end() || found->second.empty() || option_text::parse_duration(found->second) == Duration{}) return;
  uint64_t amount = 0;
  if (mode == "revision") {
    take_number(values, kRetention, 1, INT64_MAX, amount, mistake);
    out = {AutoCompaction::Mode::kRevisions, static_cast<int64_t>(amount), {}};
    return;
  }
  if (const auto hours = option_text::parse_unsigned(found->second)) found->second = std::to_string(*hours) + "h";
  take_millis(values, kRetention, 1000, amount, mistake);
  if (amount != 0) out = {AutoCompaction::Mode::kTime, 0, Duration::millis(static_cast<int64_t>(amount))};
}

/// Without --election-timeout, followers wait for at least this many heartbeats.
constexpr uint32_t kSilentHeartbeats = 6;

void take_timing_and_limits(const OptionValues& values, Options& options, OptionError& mistake) {
  uint64_t heartbeat = options.heartbeat_interval_ms, election = options.election_timeout_ms;
  take_number(values, "heartbeat-interval", 1, 60'000, heartbeat, mistake);
  take_number(values, "election-timeout", 5, 50'000, election, mistake);
  options.heartbeat_interval_ms = static_cast<uint32_t>(heartbeat);
  options.election_timeout_ms = static_cast<uint32_t>(election);
  const uint32_t silence_ms = std::max(options.leader_silence_ms, kSilentHeartbeats * options.heartbeat_interval_ms);
  options.leader_silence_ms = values.contains("election-timeout") || silence_ms >= election ? 0 : silence_ms;
  // For several options etcd takes 0 as a request for the default.
  if (signed_value(values, "snapshot-count") != 0) take_number(values, "snapshot-count", 1, UINT64_MAX, options.snapshot_count, mistake);
  if (values.contains("catch-up-log-bytes")) take_number(values, "catch-up-log-bytes", 0, INT64_MAX, options.catch_up_log_bytes.emplace(), mistake);
  // A log entry that fits into no frame between members (TransportOptions::frame_bytes_max) would end all replication.
  take_number(values, "max-request-bytes", 1024, 32 << 20, options.max_request_bytes, mistake);
  if (signed_value(values, "quota-backend-bytes").value_or(0) < 0) options.quota_backend_bytes = INT64_MAX;
  else take_number(values, "quota-backend-bytes", 0, INT64_MAX, options.quota_backend_bytes, mistake);
  if (options.quota_backend_bytes == 0) options.quota_backend_bytes = Options().quota_backend_bytes;
  take_number(values, "max-txn-ops", 1, 100'000, options.max_txn_ops, mistake);
  take_millis(values, "experimental-watch-progress-notify-interval", 100, options.watch_progress_notify_ms, mistake);
  take_millis(values, "watch-progress-notify-interval", 100, options.watch_progress_notify_ms, mistake);
  if (options.watch_progress_notify_ms == 0) options.watch_progress_notify_ms = Options().watch_progress_notify_ms;
  options.memory_bytes = usable_memory_bytes();
  take_number(values, "memory-bytes", 64 << 20, INT64_MAX, options.memory_bytes, mistake);
  take_number(values, "threads", 1, 8192, options.threads, mistake);
  take_number(values, "max-client-connections", 1, 1'000'000, options.max_client_connections, mistake);
  if (signed_value(values, "max-concurrent-streams") != 0) take_number(values, "max-concurrent-streams", 1, UINT32_MAX, options.max_concurrent_streams, mistake);
  take_millis(values, "grpc-keepalive-interval", 1, options.grpc_keepalive_interval_ms, mistake);
  take_millis(values, "grpc-keepalive-timeout", 1, options.grpc_keepalive_timeout_ms, mistake);
  if (options.grpc_keepalive_timeout_ms == 0) {  // As in etcd, this also switches pings off.
    options.grpc_keepalive_interval_ms = 0;
    options.grpc_keepalive_timeout_ms = Options().grpc_keepalive_timeout_ms;
  }
}

}  // namespace

void take_limit_options(const OptionValues& values, Options& options, OptionError& mistake, std::vector<std::string>& /*warnings*/) {
  take_timing_and_limits(values, options, mistake);
  take_auto_compaction(values, options.auto_compaction, mistake);
}

}  // namespace rallypoint::server
