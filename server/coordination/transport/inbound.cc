#include "server/coordination/transport/inbound.h"

#include <utility>

namespace rallypoint::server {

Inbound::Inbound(LoopContext& context, net::Stream stream, Events& events)
    : context_(context),
      events_(events),
      is_tls_(stream.tls() != nullptr),
      connection_(std::make_shared<PeerConnection>(context, std::move(stream), *this)),
      remote_(connection_->remote()) {}

Status Inbound::on_frame(Frame frame) {
  return greeted_ ? batch_.add(frame, hello_.from, context_.options.self) : on_hello(frame);
}

std::optional<Reject> Inbound::judge() const {
  return judge_hello(hello_, {context_.options.cluster_id, context_.options.self, context_.facts.founding, context_.facts.removed,
                              events_.process_at_url_of(hello_), context_.facts.admits_peers});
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

}  // namespace rallypoint::server
