// MessageBatch: the Raft messages and App frames that one read has brought from one peer. The owner of a
// connection decodes each frame into it, and hands all over when the read is done (FrameReader::settle()).
// Peer loop only.
//
// A peer is believed only about itself, so a message in another member's name is an error.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "raft/wire.h"
#include "server/coordination/transport/transport.h"

namespace rallypoint::server {

class MessageBatch {
 public:
  /// An error must end the connection.
  Status add(const Frame& frame, NodeId peer, NodeId self) {
    if (frame.type == FrameType::kApp) {
      if (frame.body.empty()) return Status::invalid_argument("an app frame without its type");
      apps_.emplace_back(static_cast<uint8_t>(frame.body.data()[0]),
                         frame.body.slice(1, frame.body.size() - 1));
      return Status::ok();
    }
    if (frame.type != FrameType::kRaft)
      return Status::invalid_argument("a frame of type " + std::to_string(static_cast<int>(frame.type)) +
                                      " after the handshake");
    Result<raft::Message> message = raft::decode(frame.body);
    if (!message.is_ok()) return message.status();
    if (message->from != peer || message->to != self)
      return Status::invalid_argument("a message from " + id_text(message->from) + " to " +
                                      id_text(message->to) + " on a connection from " + id_text(peer));
    messages_.push_back(std::move(message).value());
    return Status::ok();
  }

  void hand_over(NodeId peer, TransportHandler& handler) {
    if (!messages_.empty()) handler.on_messages(std::exchange(messages_, {}));
    for (auto& [type, payload] : apps_) handler.on_app(peer, type, std::move(payload));
    apps_.clear();
  }

 private:
  std::vector<raft::Message> messages_;
  std::vector<std::pair<uint8_t, Bytes>> apps_;
};

}  // namespace rallypoint::server
