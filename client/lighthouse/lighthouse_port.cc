#include "client/lighthouse/lighthouse_port.h"

#include <algorithm>
#include <random>
#include <utility>

namespace rallypoint::client {
namespace {

constexpr std::string_view kTorchftQuorum = "/torchft.LighthouseService/Quorum";
constexpr std::string_view kTorchftHeartbeat = "/torchft.LighthouseService/Heartbeat";
/// The channel leaves a member that does not answer a heartbeat in this time, and the waiting calls follow.
constexpr Duration kHeartbeatTryTimeout = Duration::seconds(1);

Status explained_for_torchft(const Status& status) {
  if (status.code() != Code::kUnimplemented) return status;
  return Status::unimplemented("this member has no Lighthouse; upgrade all members to cluster version 5.0");
}

}  // namespace

LighthousePort::LighthousePort(Channel& channel, Settings settings)
    : channel_(channel), settings_(std::move(settings)) {
  std::random_device device;
  last_call_ = (uint64_t{device()} << 32 | device()) / 2;
}

Result<std::unique_ptr<LighthousePort>> LighthousePort::listen(Channel& channel, Settings settings) {
  std::unique_ptr<LighthousePort> port(new LighthousePort(channel, std::move(settings)));
  auto listener = GrpcListener::listen(
      channel.loop(), port->settings_.port,
      [self = port.get()](const GrpcListener::Request& request, GrpcListener::Respond respond) {
        return self->start(request, std::move(respond));
      });
  RALLY_RETURN_IF_ERROR(listener.status());
  port->listener_ = std::move(*listener);
  return port;
}

std::function<void()> LighthousePort::start(const GrpcListener::Request& request,
                                            GrpcListener::Respond respond) {
  const auto forwarded = std::make_shared<Forwarded>();
  forwarded->respond = std::move(respond);
  if (request.timeout) forwarded->deadline = channel_.now() + *request.timeout;
  v1::TorchftEnvelope envelope;
  if (request.method != kTorchftQuorum && request.method != kTorchftHeartbeat) {
    forwarded->respond(Status::unimplemented("this port serves only Quorum and Heartbeat of torchft 0.2"),
                       {});
  } else if (!envelope.ParseFromString(request.message)) {
    forwarded->respond(Status::invalid_argument("the request is malformed"), {});
  } else if (request.method == kTorchftHeartbeat) {
    send_heartbeat(forwarded, envelope.content(), /*has_last_quorum=*/false);
  } else if (!envelope.has_content()) {
    forwarded->respond(Status::invalid_argument("the request has no requester"), {});
  } else {
    send_quorum(forwarded, envelope.content());
  }
  return [this, forwarded] { channel_.cancel(forwarded->call); };
}

Duration LighthousePort::time_left(const Forwarded& forwarded) const {
  if (!forwarded.deadline) return Duration::micros(-1);
  return std::max(*forwarded.deadline - channel_.now(), Duration::micros(1));
}

void LighthousePort::send_quorum(const ForwardedPointer& forwarded, const std::string& member) {
  v1::QuorumRequest request;
  request.set_job(settings_.job);
  *request.mutable_settings() = settings_.quorum;
  request.set_member(member);
  request.set_call(++last_call_);
  request.set_seen_quorum_id(seen_quorum_id_);
  CallOptions options;
  options.timeout = time_left(*forwarded);
  options.held = options.movable = true;
  const auto on_answer = [this, forwarded](Result<v1::QuorumResponse> answer) {
    if (!answer.is_ok()) return forwarded->respond(explained_for_torchft(answer.status()), {});
    seen_quorum_id_ = std::max(seen_quorum_id_, answer->quorum_id());
    last_quorum_ = *answer;
    answer->clear_calls();
    v1::TorchftEnvelope envelope;
    envelope.set_content(answer->SerializeAsString());
    forwarded->respond(Status::ok(), envelope.SerializeAsString());
  };
  forwarded->call = call(channel_, kQuorum, request, std::move(options), on_answer);
}

void LighthousePort::send_heartbeat(const ForwardedPointer& forwarded, const std::string& replica_id,
                                    bool has_last_quorum) {
  v1::HeartbeatRequest request;
  request.set_job(settings_.job);
  *request.mutable_settings() = settings_.quorum;
  request.set_replica_id(replica_id);
  if (has_last_quorum) *request.mutable_last_quorum() = last_quorum_;
  const bool is_last_try = forwarded->deadline && time_left(*forwarded) <= kHeartbeatTryTimeout;
  CallOptions options;
  options.timeout = is_last_try ? time_left(*forwarded) : kHeartbeatTryTimeout;
  options.movable = true;
  const auto on_answer = [=, this](const Result<v1::HeartbeatResponse>& answer) {
    const Code code = answer.status().code();
    if ((code == Code::kUnavailable || code == Code::kDeadlineExceeded) && !is_last_try)
      return send_heartbeat(forwarded, replica_id, /*has_last_quorum=*/false);
    if (answer.is_ok() && !has_last_quorum &&
        std::ranges::find_first_of(answer->open_calls(), last_quorum_.calls()) != answer->open_calls().end())
      return send_heartbeat(forwarded, replica_id, /*has_last_quorum=*/true);
    forwarded->respond(explained_for_torchft(answer.status()), {});
  };
  forwarded->call = call(channel_, kReplicaHeartbeat, request, std::move(options), on_answer);
}

}  // namespace rallypoint::client
