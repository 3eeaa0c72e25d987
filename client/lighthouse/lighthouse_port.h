// LighthousePort: torchft's Lighthouse on a loopback port of this machine, in front of the cluster's.
//
// torchft knows one address, has no login, and neither repeats a broken call soon nor leaves a silent server.
// The port adds the name and the settings of the Lighthouse. Its channel logs in, and repeats each call at
// another member until the caller's deadline.
//
// Only the thread of the channel's loop may use it. The channel must outlive it.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "client/lighthouse/grpc_listener.h"
#include "client/method.h"
#include "rendezvous/lighthouse.pb.h"

namespace rallypoint::client {

inline constexpr Method<v1::QuorumRequest, v1::QuorumResponse> kQuorum{"/rallypoint.v1.Lighthouse/Quorum"};
inline constexpr Method<v1::HeartbeatRequest, v1::HeartbeatResponse> kReplicaHeartbeat{
    "/rallypoint.v1.Lighthouse/Heartbeat"};
inline constexpr Method<v1::ShowLighthouseRequest, v1::ShowLighthouseResponse> kShowLighthouse{
    "/rallypoint.v1.Lighthouse/Show"};

class LighthousePort {
 public:
  struct Settings {
    std::string job;  ///< the name of the Lighthouse
    v1::LighthouseSettings quorum;
    uint16_t port = 0;  ///< 0 = a free one
  };

  /// Unavailable if the port is taken. It does not ask the cluster.
  static Result<std::unique_ptr<LighthousePort>> listen(Channel& channel, Settings settings);
  [[nodiscard]] uint16_t port() const { return listener_->port(); }

 private:
  /// A call of torchft. It has one call to the cluster at a time.
  struct Forwarded {
    GrpcListener::Respond respond;
    std::optional<Instant> deadline;
    CallId call = 0;
  };
  using ForwardedPointer = std::shared_ptr<Forwarded>;

  LighthousePort(Channel& channel, Settings settings);
  std::function<void()> start(const GrpcListener::Request& request, GrpcListener::Respond respond);
  void send_quorum(const ForwardedPointer& forwarded, const std::string& member);
  void send_heartbeat(const ForwardedPointer& forwarded, const std::string& replica_id, bool has_last_quorum);
  [[nodiscard]] Duration time_left(const Forwarded& forwarded) const;

  Channel& channel_;
  const Settings settings_;
  uint64_t last_call_;              ///< QuorumRequest.call
  v1::QuorumResponse last_quorum_;  ///< the newest answer
  int64_t seen_quorum_id_ = 0;
  std::unique_ptr<GrpcListener> listener_;  ///< It is destroyed first, which cancels all calls.
};

}  // namespace rallypoint::client
