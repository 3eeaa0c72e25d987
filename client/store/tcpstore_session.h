// TcpStoreSession: one worker's connection to the TCPStore proxy. rendezvous/tcpstore/session.h has the rules.
//
// It keeps itself alive while a socket operation or a call is pending; close() ends it. The loop's thread only.
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <functional>
#include <list>
#include <memory>
#include <optional>
#include <string>

#include "client/net/stream.h"
#include "client/store/store_caller.h"
#include "rendezvous/tcpstore/session.h"

namespace rallypoint::client {

class TcpStoreSession : public std::enable_shared_from_this<TcpStoreSession>, private tcpstore::Session {
 public:
  struct Hooks {
    std::function<void(TcpStoreSession& session)> on_closed;    ///< once, the last of all; not from close()
    std::function<void(const std::string& why, Reason reason)> on_refused;
  };
  TcpStoreSession(boost::asio::ip::tcp::socket socket, std::shared_ptr<StoreCaller> store, tcpstore::Dialect dialect, const tcpstore::DecoderLimits& limits, Hooks hooks);

  /// See TcpStoreProxy::use_bare_keys(). Before start().
  void use_bare_keys() { bare_keys_ = true; }
  /// With a context, the client must use TLS.
  void start(const std::shared_ptr<net::TlsContext>& tls = nullptr);
  /// At once; nobody is told.
  void close();
  /// Nothing has come yet. Clients up to torch 2.0 open a second connection that stays so, and burn a core when it is closed.
  [[nodiscard]] bool silent() const { return !heard_; }

 private:
  [[nodiscard]] Instant now() const override { return store_->channel().now(); }
  std::optional<tcpstore::Decoder::Got> next(tcpstore::Message& message) override;
  void set_input_timer() override;
  void ask_store(tcpstore::Message&& message) override;
  void cancel_in_store() override;
  size_t send(std::string_view bytes) override;
  void on_end(const std::string& why) override;
  void linger() override;

  void accept_tls(const std::shared_ptr<net::TlsContext>& tls);
  void on_handshake(boost::system::error_code error);
  void read();
  void on_read(boost::system::error_code error, std::string_view bytes);
  void resume();
  /// Serves gloo's long lists from the cache without copying their keys, which would take most of the agent's time. If the
  /// cache is not ready, one short read refreshes it. False: the next message must be decoded and taken.
  bool serve_list_read();
  /// Returns the next message, with its keys as the store has them.
  tcpstore::Decoder::Got decode(tcpstore::Message& message);
  /// Prepares the writes without a reply that follow the open one, so that other workers' calls wait for them too.
  void prepare_later_writes();
  StoreCaller::Done on_answer();
  void answered(Result<v1::StoreResponse> answer);
  void finish();

  net::Stream socket_;
  std::shared_ptr<StoreCaller> store_;
  Hooks hooks_;
  const std::unique_ptr<Timer> timer_;  ///< of half a message, of the one whose end only silence tells, and of the end
  CallId call_ = 0;
  std::list<CallId> later_writes_;  ///< prepared; each starts when the one before is answered
  size_t later_bytes_ = 0;          ///< of all that were prepared since there was none
  std::optional<tcpstore::Message> peeked_;  ///< the message behind them
  std::optional<Instant> list_arrived_;  ///< of the list read for which the cache was refreshed
  Reason refusal_reason_ = Reason{};  ///< of the answer that ends the connection
  bool bare_keys_ = false;
  bool heard_ = false;
  bool reading_ = false;
  bool closed_ = false;
};

}  // namespace rallypoint::client
