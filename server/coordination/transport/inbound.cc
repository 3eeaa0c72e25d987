#include "server/coordination/transport/inbound.h"

#include <utility>

#include "raft/wire.h"

namespace rallypoint::server {

Inbound::Inbound(LoopContext& context, net::Stream stream, Events& events)
    : context_(context),
      events_(events),
      is_tls_(stream.tls() != nullptr),
      connection_(std::make_shared<PeerConnection>(context, std::move(stream), *this)),
      remote_(connection_->remote()) {}

Status Inbound::on_frame(Frame frame) {
  if (!greeted_) return on_hello(frame);
  switch (frame.type) {
    case FrameType::kRaft:
      return on_message(frame.body);
    case FrameType::kApp:
      if (frame.body.empty()) return Status::invalid_argument("an app frame without its type");
      apps_.push_back({static_cast<uint8_t>(frame.body.data()[0]), frame.body.slice(1, frame.body.size() - 1)});
      return Status::ok();
    default:
      return Status::invalid_argument("a frame of type " + std::to_string(static_cast<int>(frame.type)) +
                                      " after the handshake");
  }
}

std::optional<Reject> Inbound::judge() const {
  return judge_hello(hello_, {context_.options.cluster_id, context_.options.self, context_.facts.founding, context_.facts.removed,
                              events_.process_at_url_of(hello_.from)});
}

Status Inbound::on_query(const Frame& frame) {
  const Result<std::string_view> question = decode_query(frame.body.view());
  if (!question.is_ok()) return question.status();
  connection_->enqueue(FrameType::kCluster, context_.handler.answer(*question, is_tls_));
  connection_->flush();
  return Status(Code::kCancelled, "asked for the cluster and was answered");
}

Status Inbound::on_hello(const Frame& frame) {
  if (frame.type == FrameType::kQuery) return on_query(frame);
  if (frame.type != FrameType::kHello) return Status::invalid_argument("the first frame is no hello");
  const Result<Hello> hello = decode_hello(frame.body.view());
  if (!hello.is_ok()) return hello.status();
  hello_ = hello.value();
  if (const auto reject = judge()) {
    const bool has_identity = context_.options.cluster_id != 0;
    if (!has_identity || reject->reason == RejectReason::kWrongCluster || reject->reason == RejectReason::kFoundedTwice)
      context_.handler.on_stranger(hello_);
    // Without an answer the caller soon dials again. After a refusal, one of an older release would wait for seconds.
    if (!has_identity) return Status(Code::kCancelled, reject->text);
    connection_->enqueue(FrameType::kReject, encode_reject(*reject));
    connection_->flush();
    return Status::invalid_argument("member " + id_text(hello_.from) + " refused: " + reject->text);
  }
  greeted_ = true;
  connection_->established(context_.stats.of(hello_.from));
  connection_->enqueue(FrameType::kWelcome,
                       encode_welcome({kPeerProtocolVersion, context_.options.directory, context_.options.process}));
  events_.on_inbound_hello(*this);
  connection_->flush();
  return Status::ok();
}

Status Inbound::on_message(const Bytes& body) {
  Result<raft::Message> message = raft::decode(body);
  if (!message.is_ok()) return message.status();
  if (message->from != hello_.from || message->to != context_.options.self) {
    return Status::invalid_argument("a message from " + id_text(message->from) + " to " +
                                    id_text(message->to) + " on a connection from " +
                                    id_text(hello_.from));
  }
  messages_.push_back(std::move(message).value());
  return Status::ok();
}

void Inbound::on_read_done() {
  if (!messages_.empty()) context_.handler.on_messages(std::exchange(messages_, {}));
  for (App& app : apps_) context_.handler.on_app(hello_.from, app.type, std::move(app.payload));
  apps_.clear();
}

}  // namespace rallypoint::server
