// TcpStoreSession: one TCPStore client. Its messages are served one after the other, each once the one before has been answered
// by the node: a SET has no answer of its own, but what follows it must see it. It serves the attempt of its run that was
// under way when it connected (attempt 0 of a run that has none), and ends with it. The keys of attempt 0 end with the
// last client (rendezvous/store/store_ports.h).
//
// The protocol has no errors: what can't be answered ends the connection, and the log says why. A wait never ends here by time;
// whatever a client sends while it waits ends its wait, for old clients give up silently. Clients may be silent for ever, and
// up to torch 2.0 each opens a second connection that never says a word: there is no time-out but for a half sent message.
//
// Its lifetime is that of every Connection. The loop's thread only.
#pragma once

#include <boost/asio/steady_timer.hpp>
#include <memory>
#include <optional>
#include <string>

#include "client/net/stream.h"
#include "rendezvous/store.pb.h"
#include "rendezvous/tcpstore/translate.h"
#include "server/rpc/connection.h"
#include "server/rpc/submit_window.h"
#include "server/tcpstore/port.h"

namespace rallypoint::server {

class TcpStoreSession final : public Connection {
 public:
  TcpStoreSession(NetLoop& loop, net::Stream&& stream, std::shared_ptr<tcpstore::Port> port);

  void start() override;
  void on_reply(Reply&& reply) override;
  void resume() override;
  void on_tick(uint64_t tick) override;

 private:
  void on_close() override;

  /// Ends the connection unless its certificate names a user who may read and write the run. It is called
  /// again and again, because users change; the node checks each request as well.
  bool admit();
  void audit(const auth::Policy& policy, Code result) const;
  void read();
  void on_read(boost::system::error_code error, size_t bytes);
  /// Serves what has been received, up to something that must be waited for.
  void serve();
  /// Returns true, and resumes later, if requests come faster than the node may get them.
  bool pause_for_node();
  /// The same if the rest of a large message has no room. The protocol cannot refuse it.
  bool pause_for_memory();
  void resume_after(Duration pause);
  void take(tcpstore::Message&& message);
  /// Gives the node `request_`; before the first one it is asked for the attempt.
  void call();
  /// Submits STORE_ATTACH, STORE_RENEW or STORE_DETACH for this port, and returns the token of the call.
  uint64_t report_port(v1::StoreOperation operation);
  void renew_port();
  void on_renewed(const Reply& reply);
  void submit(v1::StoreRequest&& request);
  void on_status(const Status& status);
  void answered(const Bytes& response);
  void cancel_call();
  void flush();
  bool has_stopped_reading();
  /// Serves no more: what is written goes out, then the connection is closed without a reset.
  void end(const std::string& why);
  void linger();
  /// Something that is still being served and must be answered before anything else is.
  [[nodiscard]] bool busy() const { return token_ != 0 && !waiting_; }
  /// Whether the client takes its answers; if not, its next message waits.
  [[nodiscard]] bool has_room();

  net::Stream stream_;
  const std::shared_ptr<tcpstore::Port> port_;
  tcpstore::Decoder decoder_;
  boost::asio::steady_timer timer_;  ///< for the one message whose end only silence tells, and for pauses
  SubmitWindow window_;
  Charge input_charge_{*account_, Pool::kReceiving}, request_charge_{*account_, Pool::kWaiting}, output_charge_{*account_, Pool::kAnswers};
  StallDetector output_stall_;

  auth::Caller caller_ = auth::Caller::kAnonymous;
  std::optional<uint64_t> admitted_serial_;  ///< of the policy that admitted it last
  uint64_t token_ = 0;               ///< of the call that the node has; 0 = none
  v1::StoreRequest request_;         ///< of that call
  tcpstore::Op op_ = tcpstore::Op::kPing;
  tcpstore::WaitedValue waited_;
  uint64_t retries_ = 0;             ///< of that call
  uint64_t retry_tick_ = 0;          ///< when it is asked again; 0 = not
  uint64_t attempt_ = 0;
  int64_t period_ = 0;               ///< of the port (PortClients)
  uint64_t renewal_token_ = 0;
  bool attempt_known_ = false;
  bool waiting_ = false;             ///< the call is a wait: the next message ends it

  std::string output_;
  size_t written_ = 0;
  uint64_t message_tick_ = 0;        ///< when a half received message is too old; 0 = there is none
  uint64_t linger_tick_ = 0;
  size_t lingered_bytes_ = 0;
  bool undecided_waiting_ = false;
  bool ended_wait_ = false;          ///< the last message has ended a wait
  bool paused_ = false;              ///< by pause_for_node()
  bool reading_ = false;
  bool write_waiting_ = false;
  bool input_ended_ = false;
  bool ending_ = false;
  bool lingering_ = false;
};

}  // namespace rallypoint::server
