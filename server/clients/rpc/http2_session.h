// Http2Session: one HTTP/2 connection of a client: the socket around a GrpcCore. What arrives is read into the loop's
// buffer, so that a connection at rest needs none. Output is written without waiting, once per round of the loop, so that
// all answers of a round leave in one write.
//
// Its lifetime is that of every Connection. The loop's thread only.
#pragma once

#include <boost/asio/steady_timer.hpp>
#include <string>

#include "client/net/stream.h"
#include "server/clients/rpc/connection.h"
#include "server/clients/rpc/grpc_core.h"
#include "server/clients/rpc/input_pacer.h"
#include "server/clients/rpc/limits.h"
#include "server/clients/rpc/submit_window.h"

namespace rallypoint::server {

class Http2Session final : public Connection, private GrpcCore::Host {
 public:
  /// `received`: what the client has sent so far, its preface at least.
  Http2Session(NetLoop& loop, net::Stream&& stream, std::string&& received, const Router& router);
  ~Http2Session() override;

  void start() override;
  void on_reply(Reply&& reply) override;
  void resume() override;
  void on_tick(uint64_t tick) override;
  void on_hang() override;
  void on_not_current(ServiceState state) override;
  void on_stop_soon() override;
  [[nodiscard]] Activity activity() const override { return core_.has_short_call() ? Activity::kOpenRequest : Activity::kNone; }
  [[nodiscard]] size_t open_calls() const override { return core_.calls(); }
  void on_stop() override;
  void on_ready(ReadySockets::Ready ready) override;

 private:
  void on_close() override;

  ReplySink* sink() override;
  uint64_t make_token() override;
  void submit(Request&& request) override;
  Backend& backend() override;
  [[nodiscard]] const ClientPeer& peer() const override { return Connection::peer(); }
  Instant now() const override;
  void arm(Instant at) override;

  /// Works like send(2), through TLS if the connection has it.
  ssize_t send(const char* data, size_t size);
  void read();
  /// Returns true if there may be more input, of which no event will tell.
  bool read_once();
  void read_later();
  void answer_ping(std::string_view ping);
  /// Returns the rest that must wait for the next turn.
  std::string_view take(std::string_view bytes);
  void take_received();
  /// Parses as much as one turn allows, and returns the rest.
  std::string_view parse(std::string_view bytes);
  /// Ends all calls with Unavailable, and closes.
  void refuse(const char* reason);
  void flush();
  void write();
  void evict_if_stalled();
  [[nodiscard]] bool needs_ticks() const { return receives_much() || account_->unread_bytes() != 0 || core_.waits_for_memory(); }
  void post_flush();
  void write_later();
  void linger();
  void set_deadline(HttpLimits::Millis time);
  /// Closes. `client_ended`: the client did, so it knows that its calls are over.
  void drop(bool client_ended = false);

  // What a PING touches comes first, side by side: ten thousand of them find nothing of it in the cache.
  std::unique_ptr<net::TlsStream> tls_;  ///< null on a plain connection
  int socket_;                     ///< -1 after on_close(). Not asio's: server/clients/rpc/ready_sockets.h
  bool rests_ = false;             ///< a call is held, and its client's last word was a PING and nothing else
  bool pinged_ = false;            ///< by us, since the client was last heard
  bool input_ends_ = false;        ///< nothing comes behind what the socket has
  bool read_posted_ = false;       ///< one read a round, or others would wait
  bool gives_up_ = false;          ///< its client has not said that it goes
  bool lingering_ = false;         ///< all is said; what still comes is thrown away
  bool flush_posted_ = false;      ///< one flush per round, behind all that the round brings
  bool write_waiting_ = false;
  bool read_waiting_ = false;      ///< the client must read before more of its input is taken
  uint64_t quiet_since_tick_ = 0;  ///< when the client was last heard
  size_t written_ = 0;
  std::string output_;
  uint64_t deadline_tick_ = 0;  ///< of the greeting, or of a write that makes no progress; 0 = none
  uint64_t counted_requests_ = 0;
  size_t lingered_bytes_ = 0;
  Bytes received_;  ///< read from the socket, and waits for the next turn
  uint64_t submitted_ = 0;  ///< its part of NetLoop::submitted()
  Instant write_resumes_at_;  ///< the end of the newest pause of write_later()
  InputPacer pacer_;
  SubmitWindow window_;
  Charge output_charge_{*account_, Pool::kAnswers};
  StallDetector stall_;
  boost::asio::steady_timer timer_;
  const HttpSite site_;
  GrpcCore core_;
};

}  // namespace rallypoint::server
