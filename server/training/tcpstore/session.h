// TcpStoreSession: one client of a TCPStore port (rendezvous/tcpstore/session.h). It serves the attempt of its run that was
// under way when it connected (attempt 0 of a run that has none), and ends with it. The keys of attempt 0 end with the
// last client (rendezvous/store/store_ports.h).
//
// Only a half sent message has a timeout, because up to torch 2.0 each client opens a second connection that stays silent.
//
// Its lifetime is that of every Connection. The loop's thread only.
#pragma once

#include <boost/asio/steady_timer.hpp>
#include <list>
#include <memory>
#include <optional>
#include <string>

#include "client/net/stream.h"
#include "rendezvous/tcpstore/session.h"
#include "server/clients/rpc/connection.h"
#include "server/clients/rpc/submit_window.h"
#include "server/training/tcpstore/list_reply.h"
#include "server/training/tcpstore/port.h"

namespace rallypoint::server {

class TcpStoreSession final : public Connection, private tcpstore::Session {
 public:
  TcpStoreSession(NetLoop& loop, net::Stream&& stream, std::shared_ptr<tcpstore::Port> port);

  void start() override;
  void on_reply(Reply&& reply) override;
  void resume() override;
  void on_tick(uint64_t tick) override;

 private:
  void on_close() override;
  [[nodiscard]] Instant now() const override;
  std::optional<tcpstore::Decoder::Got> next(tcpstore::Message& message) override;
  void set_input_timer() override;
  void ask_store(tcpstore::Message&& message) override;
  void cancel_in_store() override;
  size_t send(std::string_view bytes) override;
  void on_end(const std::string& why) override;
  void linger() override;

  /// Ends the connection unless its certificate names a user who may read and write the run. It is called
  /// again and again, because users change; the node checks each request as well.
  bool admit();
  void audit(const auth::Policy& policy, Code result) const;
  void read();
  void on_read(boost::system::error_code error, size_t bytes);
  /// Returns true, and resumes later, if requests come faster than the node may get them.
  bool pause_for_node();
  /// The same if the rest of a large message has no room. The protocol cannot refuse it.
  bool pause_for_memory();
  void resume_after(Duration pause);
  /// Gives the writes without a reply that follow the open one their places in the port's order.
  void decode_later_writes();
  /// Makes it the open call.
  void begin(v1::StoreRequest&& request, tcpstore::WriteOrder::Ticket ticket);
  /// Gives the node `request_` in its turn; before the first one it is asked for the attempt.
  void call();
  /// Submits STORE_ATTACH, STORE_RENEW or STORE_DETACH for this port, and returns the token of the call.
  uint64_t report_port(v1::StoreOperation operation);
  void renew_port();
  void on_renewed(const Reply& reply);
  void submit(v1::StoreRequest&& request);
  void on_status(const Status& status);
  void answered(const Bytes& response);
  void continue_list();
  size_t write_some(std::string_view bytes, boost::system::error_code& error);
  bool has_stopped_reading();

  net::Stream stream_;
  const std::shared_ptr<tcpstore::Port> port_;
  boost::asio::steady_timer timer_;  ///< for the one message whose end only silence tells, and for pauses
  SubmitWindow window_;
  Charge input_charge_{*account_, Pool::kReceiving}, request_charge_{*account_, Pool::kWaiting}, output_charge_{*account_, Pool::kAnswers};
  StallDetector output_stall_;

  auth::Caller caller_ = auth::Caller::kAnonymous;
  std::optional<uint64_t> admitted_serial_;  ///< of the policy that admitted it last
  uint64_t token_ = 0;               ///< of the call that the node has; 0 = none
  v1::StoreRequest request_;         ///< of that call
  tcpstore::WriteOrder::Ticket ticket_ = 0;  ///< of that call
  uint64_t retries_ = 0;             ///< of that call
  uint64_t retry_tick_ = 0;          ///< when it is asked again; 0 = not
  uint64_t attempt_ = 0;
  int64_t period_ = 0;               ///< of the port (PortClients)
  uint64_t renewal_token_ = 0;
  bool attempt_known_ = false;

  struct LaterWrite {
    v1::StoreRequest request;
    tcpstore::WriteOrder::Ticket ticket = 0;
    size_t bytes = 0;
  };
  std::list<LaterWrite> later_writes_;       ///< each begins when the one before is answered
  std::optional<tcpstore::Message> peeked_;  ///< the message behind them
  size_t later_bytes_ = 0;                   ///< of both in memory
  std::optional<ListReply> list_;            ///< the open call's answer, until all of it is in the output

  uint64_t message_tick_ = 0;        ///< when a half received message is too old; 0 = there is none
  uint64_t linger_tick_ = 0;
  size_t lingered_bytes_ = 0;
  bool ended_wait_ = false;          ///< the last message has ended a wait
  bool paused_ = false;              ///< by pause_for_node()
  bool reading_ = false;
};

}  // namespace rallypoint::server
