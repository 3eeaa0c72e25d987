// Inbound: one accepted connection. Judges the hello, then decodes what the peer says and hands it over in the
// batches that the reads brought. Peer loop only.
//
// Whoever connects is a stranger until its hello was accepted.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "server/coordination/transport/message_batch.h"
#include "server/coordination/transport/peer_connection.h"

namespace rallypoint::server {

class Inbound final : public PeerConnection::Owner {
 public:
  class Events {
   public:
    /// Its hello was accepted: from now on it speaks for this peer on this lane.
    virtual void on_inbound_hello(Inbound& inbound) = 0;
    /// It is over. InvalidArgument: for what it sent; DeadlineExceeded: for what it did not send. It may be
    /// destroyed, but not right now.
    virtual void on_inbound_closed(Inbound& inbound, const Status& why) = 0;
    /// The process that is known to run at the caller's URL, or 0.
    [[nodiscard]] virtual uint64_t process_at_url_of(const Hello& caller) const = 0;

   protected:
    ~Events() = default;
  };

  Inbound(LoopContext& context, net::Stream stream, Events& events);

  void start() { connection_->start(); }
  void tick() { connection_->tick(); }
  void close() { connection_->close(); }

  [[nodiscard]] bool is_greeted() const { return greeted_; }
  /// By what is known now.
  [[nodiscard]] bool is_welcome() const { return !judge().has_value(); }
  [[nodiscard]] bool is_open() const { return connection_->is_open(); }
  [[nodiscard]] NodeId peer() const { return hello_.from; }
  [[nodiscard]] const Hello& hello() const { return hello_; }
  [[nodiscard]] PeerConnection& connection() const { return *connection_; }
  [[nodiscard]] Lane lane() const { return hello_.lane; }
  [[nodiscard]] const std::string& remote() const { return remote_; }

 private:
  Status on_frame(Frame frame) override;
  void on_read_done() override { batch_.hand_over(hello_.from, context_.handler); }
  void on_closed(const Status& why) override { events_.on_inbound_closed(*this, why); }
  [[nodiscard]] std::optional<Reject> judge() const;
  Status on_query(const Frame& frame);
  Status on_hello(const Frame& frame);

  LoopContext& context_;
  Events& events_;
  const bool is_tls_;
  std::shared_ptr<PeerConnection> connection_;
  std::string remote_;
  bool greeted_ = false;
  Hello hello_;
  MessageBatch batch_;
};

}  // namespace rallypoint::server
