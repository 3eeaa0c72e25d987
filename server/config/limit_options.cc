#include "server/config/limit_options.h"

#include <algorithm>

#include "raft/base/quantity.h"
#include "server/config/quantity_options.h"
#include "server/system/memory.h"

namespace rallypoint::server {
namespace {

/// Without --election-timeout, followers wait for at least this many heartbeats.
constexpr uint32_t kSilentHeartbeats = 6;
/// Raft's clock advances in steps of this length.
constexpr int64_t kHeartbeatMsMin = 10;
/// A log entry that fits into no frame between members (TransportOptions::frame_bytes_max) would end all
/// replication.
constexpr SizeLimits kRequestSizes{.low = 1024, .high = 32 << 20, .plausible_min = 10'000};
constexpr SizeLimits kStoredSizes{.plausible_min = 100'000};
constexpr SizeLimits kMemorySizes{.low = 64 << 20, .plausible_min = 1 << 20};
/// A transaction is applied in one step, in which the member serves no other write.
constexpr uint64_t kTxnOperationsMax = 100'000;
/// From this number on, a retention without a unit was probably meant as revisions or seconds.
constexpr uint64_t kDoubtfulRetentionHours = 1000;
/// Below this number, a retention in revisions was probably meant as hours.
constexpr uint64_t kPlausibleRevisionsMin = 100;
/// Clients across a network or under load cannot answer pings sooner.
constexpr Duration kPlausibleKeepaliveMin = Duration::millis(100);

void take_kept_revisions(QuantityOptions& given, const std::string& name, AutoCompaction& out) {
  const std::string text = given.text(name);
  const std::string remedy = "; for a time, set --auto-compaction-mode=periodic";
  if (const auto time = quantity::parse_time(text)) {
    // etcd keeps one revision for each nanosecond, which no cluster reaches.
    if (time->us != 0) given.warn(name, "is not a number of revisions, so all history is kept" + remedy);
    return;
  }
  const uint64_t revisions = given.read_count(name, INT64_MAX).value_or(0);
  if (revisions == 0) return;
  if (revisions < kPlausibleRevisionsMin)
    given.warn(name, "counts revisions and not hours, so hardly any history is kept" + remedy);
  out = {AutoCompaction::Mode::kRevisions, static_cast<int64_t>(revisions), {}};
}

void take_kept_time(QuantityOptions& given, const std::string& name, AutoCompaction& out) {
  const auto time = given.read_time(name, {.low = quantity::kSecond, .plain_unit = quantity::kHour});
  if (!time) return;
  if (time->us != 0)
    out = {AutoCompaction::Mode::kTime, 0, *time};
  else if (given.text(name).starts_with('-'))
    given.warn(name, "is negative, so all history is kept");
  if (quantity::parse_count(given.text(name)) >= kDoubtfulRetentionHours)
    given.warn(name, "counts hours, so " + quantity::format_time(*time) +
                         " of history are kept; add a unit, or set --auto-compaction-mode=revision");
}

/// etcd's two options: what is counted, and how much of it is kept.
void take_auto_compaction(QuantityOptions& given, AutoCompaction& out) {
  const std::string retention = "auto-compaction-retention";
  const std::string mode = given.text("auto-compaction-mode");
  if (!mode.empty() && mode != "periodic" && mode != "revision")
    return given.refuse("auto-compaction-mode", "is not one of periodic, revision");
  if (given.text(retention).empty()) return;
  if (mode == "revision")
    take_kept_revisions(given, retention, out);
  else
    take_kept_time(given, retention, out);
}

/// etcd also refuses a time beyond these limits.
void take_raft_time(QuantityOptions& given, const std::string& name, int64_t low, int64_t high,
                    uint32_t& out_ms) {
  if (!given.has(name)) return;
  const std::string text = given.text(name);
  const int64_t ms = quantity::parse_time_in(text, quantity::kMillisecond).value_or(0);
  if (ms < low || ms > high)
    return given.refuse(name, "is not a whole number from " + std::to_string(low) + " to " +
                                  std::to_string(high) +
                                  " (milliseconds), or a time in that range, such as 1s");
  if (ms < low * kHeartbeatMsMin)
    given.warn(name, "is only " + std::to_string(ms) + " ms, so members may replace a healthy leader" +
                         (quantity::parse_count(text) ? "; for seconds, write " + text + "s" : ""));
  out_ms = static_cast<uint32_t>(ms);
}

void take_raft_timing(QuantityOptions& given, Options& options) {
  take_raft_time(given, "heartbeat-interval", 1, 60'000, options.heartbeat_interval_ms);
  take_raft_time(given, "election-timeout", 5, 50'000, options.election_timeout_ms);
  const uint32_t silence_ms =
      std::max(options.leader_silence_ms, kSilentHeartbeats * options.heartbeat_interval_ms);
  options.leader_silence_ms =
      given.has("election-timeout") || silence_ms >= options.election_timeout_ms ? 0 : silence_ms;
}

/// For several options etcd takes 0 as a request for the default.
void take_unless_zero(std::optional<uint64_t> value, uint64_t& out) {
  if (value.value_or(0) != 0) out = *value;
}

/// With a limit of 0, etcd starts but refuses every such request.
void take_request_limit(QuantityOptions& given, const std::string& name, std::optional<uint64_t> value,
                        uint64_t& out) {
  take_unless_zero(value, out);
  if (value == 0U)
    given.warn(name, "would allow nothing, so the default " + std::to_string(out) + " is used");
}

void take_sizes(QuantityOptions& given, Options& options) {
  options.catch_up_log_bytes = given.read_size("catch-up-log-bytes", kStoredSizes);
  take_request_limit(given, "max-request-bytes", given.read_size("max-request-bytes", kRequestSizes),
                     options.max_request_bytes);
  const std::string quota = given.text("quota-backend-bytes");
  if (quota.starts_with('-') && quantity::parse_size(quota.substr(1))) {
    if (quantity::parse_size(quota.substr(1)) != 0U) options.quota_backend_bytes = INT64_MAX;
  } else {
    take_unless_zero(given.read_size("quota-backend-bytes", kStoredSizes), options.quota_backend_bytes);
  }
  options.memory_bytes = usable_memory_bytes();
  take_unless_zero(given.read_size("memory-bytes", kMemorySizes), options.memory_bytes);
}

void take_counts(QuantityOptions& given, Options& options) {
  take_unless_zero(given.read_count("snapshot-count", UINT64_MAX), options.snapshot_count);
  take_request_limit(given, "max-txn-ops", given.read_count("max-txn-ops", kTxnOperationsMax),
                     options.max_txn_ops);
  take_unless_zero(given.read_count("max-concurrent-streams", UINT32_MAX), options.max_concurrent_streams);
}

void take_keepalive_time(QuantityOptions& given, const std::string& name, uint64_t& out_ms) {
  const auto time = given.read_time(name, {.low = quantity::kMillisecond});
  if (!time) return;
  out_ms = static_cast<uint64_t>(time->us / 1000);
  if (out_ms != 0 && *time < kPlausibleKeepaliveMin)
    given.warn(name, "is so short that healthy clients may be disconnected; you probably meant " +
                         std::to_string(out_ms) + "s");
}

void take_client_timing(QuantityOptions& given, Options& options) {
  for (const std::string prefix : {"experimental-", ""})
    if (const auto time = given.read_time(prefix + "watch-progress-notify-interval", {Duration::millis(100)}))
      options.watch_progress_notify_ms = static_cast<uint64_t>(time->us / 1000);
  if (options.watch_progress_notify_ms == 0)
    options.watch_progress_notify_ms = Options().watch_progress_notify_ms;
  take_keepalive_time(given, "grpc-keepalive-interval", options.grpc_keepalive_interval_ms);
  take_keepalive_time(given, "grpc-keepalive-timeout", options.grpc_keepalive_timeout_ms);
  if (options.grpc_keepalive_timeout_ms == 0) {  // As in etcd, this also switches pings off.
    options.grpc_keepalive_interval_ms = 0;
    options.grpc_keepalive_timeout_ms = Options().grpc_keepalive_timeout_ms;
  }
}

}  // namespace

void take_limit_options(const OptionValues& values, Options& options, OptionError& mistake,
                        std::vector<std::string>& warnings) {
  QuantityOptions given(values, mistake, warnings);
  take_raft_timing(given, options);
  take_sizes(given, options);
  take_counts(given, options);
  take_client_timing(given, options);
  take_auto_compaction(given, options.auto_compaction);
  take_number(values, "threads", 1, 8192, options.threads, mistake);
  take_number(values, "max-client-connections", 1, 1'000'000, options.max_client_connections, mistake);
}

}  // namespace rallypoint::server
