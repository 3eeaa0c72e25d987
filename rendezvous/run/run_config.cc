#include "rendezvous/run/run_config.h"

#include "raft/base/liveness.h"

namespace rallypoint::rendezvous {
namespace {

constexpr int64_t kDay = 24 * 3600 * 1000;

Status out_of_bounds(const char* key, int64_t value, int64_t low, int64_t high) {
  return Status::invalid_argument(std::string(key) + " is " + std::to_string(value) + "; allowed are " +
                                  std::to_string(low) + " to " + std::to_string(high));
}

}  // namespace

Result<v1::RunConfig> merged_config(const v1::RunConfig& base, const v1::RunConfig& changes) {
  v1::RunConfig all = base;
  all.MergeFrom(changes);
  Status wrong;
  const auto field = [&](const char* key, bool has, auto value, int64_t fallback, int64_t low, int64_t high) {
    const int64_t used = has ? static_cast<int64_t>(value) : fallback;
    if (wrong.is_ok() && (used < low || used > high)) wrong = out_of_bounds(key, used, low, high);
    return used;
  };
#define RALLY_FIELD(name, fallback, low, high) \
  all.set_##name(                              \
      static_cast<decltype(all.name())>(field(#name, all.has_##name(), all.name(), fallback, low, high)))
  RALLY_FIELD(min_nodes, 1, 1, 100'000);
  RALLY_FIELD(max_nodes, all.min_nodes(), 1, 100'000);
  RALLY_FIELD(last_call_ms, 30'000, 0, kDay);
  RALLY_FIELD(join_timeout_ms, 600'000, 1, 30 * kDay);
  RALLY_FIELD(heartbeat_ms, liveness::kRunHeartbeatMs, 100, kDay);
  RALLY_FIELD(reconnect_ms, liveness::kRunReconnectMs, 0, kDay);
  RALLY_FIELD(restart_budget, 100, 0, 1'000'000);
  RALLY_FIELD(backoff_ms, 0, 0, kDay);
  RALLY_FIELD(backoff_max_ms, 300'000, 0, kDay);
  RALLY_FIELD(flap_failures, 3, 1, 1000);
  RALLY_FIELD(flap_window_ms, 600'000, 1, 30 * kDay);
  RALLY_FIELD(cool_down_ms, 0, 0, 30 * kDay);
  RALLY_FIELD(rejoin_ms, 60'000, 0, kDay);
  RALLY_FIELD(hang_ms, 0, 0, kDay);
  RALLY_FIELD(straggler_steps, 0, 0, int64_t{1} << 40);
  RALLY_FIELD(abandon_ms, kDay, 0, 365 * kDay);
#undef RALLY_FIELD
  if (!wrong.is_ok()) return wrong;
  if (all.max_nodes() < all.min_nodes())
    return out_of_bounds("max_nodes", all.max_nodes(), all.min_nodes(), 100'000);
  return all;
}

Status validate_node(const v1::Node& node) {
  if (node.name().empty() || node.name().size() > 256 || node.name().find('\0') != std::string::npos)
    return Status::invalid_argument("node.name has " + std::to_string(node.name().size()) +
                                    " bytes; allowed are 1 to 256, none of them zero");
  if (node.incarnation() == 0)
    return Status::invalid_argument("node.incarnation is 0; it must be a random number");
  if (node.local_world_size() < 1 || node.local_world_size() > 4096)
    return out_of_bounds("node.local_world_size", node.local_world_size(), 1, 4096);
  if (node.topology_size() > 8) return out_of_bounds("labels in node.topology", node.topology_size(), 0, 8);
  if (node.data().size() > 65'536)
    return out_of_bounds("bytes in node.data", static_cast<int64_t>(node.data().size()), 0, 65'536);
  return Status::ok();
}

Status validate_node_name(const std::string& name) {
  v1::Node node;
  node.set_name(name);
  node.set_incarnation(1);
  node.set_local_world_size(1);
  return validate_node(node);
}

}  // namespace rallypoint::rendezvous
