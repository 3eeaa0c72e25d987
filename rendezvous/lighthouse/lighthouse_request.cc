#include "rendezvous/lighthouse/lighthouse_request.h"

#include <string>

namespace rallypoint::rendezvous {
namespace {

Status check_lighthouse_range(const char* name, uint64_t value, uint64_t least, uint64_t most) {
  if (value >= least && value <= most) return Status::ok();
  return Status::invalid_argument(std::string(name) + " is " + std::to_string(value) + "; allowed are " +
                                  std::to_string(least) + " to " + std::to_string(most));
}

Status check_lighthouse_name(const std::string& name) {
  if (name.find('\0') != std::string::npos)
    return Status::invalid_argument("the name of a Lighthouse must not contain a zero byte");
  return check_lighthouse_range("the length of the Lighthouse's name", name.size(), 1, 256);
}

Status check_lighthouse_settings(const v1::LighthouseSettings& settings) {
  constexpr uint64_t kMsMax = LighthouseLimits::kTimeoutMax.us / 1000;
  RALLY_RETURN_IF_ERROR(
      check_lighthouse_range("min_replicas", settings.min_replicas(), 1, LighthouseLimits::kReplicasMax));
  RALLY_RETURN_IF_ERROR(check_lighthouse_range("join_timeout_ms", settings.join_timeout_ms(), 0, kMsMax));
  return check_lighthouse_range("heartbeat_timeout_ms", settings.heartbeat_timeout_ms(), 0, kMsMax);
}

Status check_replica_id(const std::string& id) {
  return check_lighthouse_range("the length of replica_id", id.size(), 0,
                                LighthouseLimits::kReplicaIdBytesMax);
}

}  // namespace

QuorumSettings QuorumSettings::of(const v1::LighthouseSettings& settings) {
  QuorumSettings result;
  result.min_replicas = settings.min_replicas();
  result.knocks = settings.knocks();
  if (settings.has_join_timeout_ms())
    result.join_timeout = Duration::millis(static_cast<int64_t>(settings.join_timeout_ms()));
  if (settings.heartbeat_timeout_ms() != 0)
    result.heartbeat_timeout = Duration::millis(static_cast<int64_t>(settings.heartbeat_timeout_ms()));
  return result;
}

Status validate(const v1::QuorumRequest& request) {
  RALLY_RETURN_IF_ERROR(check_lighthouse_name(request.job()));
  RALLY_RETURN_IF_ERROR(check_lighthouse_settings(request.settings()));
  RALLY_RETURN_IF_ERROR(check_lighthouse_range("the size of the requester with its data",
                                               request.member().size(), 0,
                                               LighthouseLimits::kMemberBytesMax));
  v1::TorchftMember member;
  if (!member.ParseFromString(request.member()))
    return Status::invalid_argument("the requester is not an encoded QuorumMember of torchft");
  return check_replica_id(member.replica_id());
}

Status validate(const v1::HeartbeatRequest& request) {
  RALLY_RETURN_IF_ERROR(check_lighthouse_name(request.job()));
  RALLY_RETURN_IF_ERROR(check_lighthouse_settings(request.settings()));
  // Each participant adds a call and a few bytes of framing.
  constexpr size_t kBytesMax = LighthouseLimits::kQuorumBytesMax + 16 * LighthouseLimits::kReplicasMax;
  RALLY_RETURN_IF_ERROR(
      check_lighthouse_range("the size of last_quorum", request.last_quorum().ByteSizeLong(), 0, kBytesMax));
  constexpr size_t kStorePortBytesMax = 512;
  RALLY_RETURN_IF_ERROR(
      check_lighthouse_range("the size of store_port", request.store_port().size(), 0, kStorePortBytesMax));
  return check_replica_id(request.replica_id());
}

Status validate(const v1::ShowLighthouseRequest& request) {
  return check_lighthouse_name(request.job());
}

}  // namespace rallypoint::rendezvous
