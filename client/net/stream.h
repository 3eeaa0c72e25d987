// Stream is an Asio socket with or without TLS, so that one piece of code serves both.
//
// It works with asio::async_read and asio::async_write on a single buffer. As with a socket, the handler of a
// pending operation must keep the stream alive, and the stream must not move meanwhile. It belongs to the
// thread of its loop.
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/post.hpp>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "client/net/tls_stream.h"

namespace rallypoint::net {

class Stream {
 public:
  using Socket = boost::asio::ip::tcp::socket;
  using Error = boost::system::error_code;
  using executor_type = Socket::executor_type;

  explicit Stream(Socket socket, std::unique_ptr<TlsStream> tls = nullptr)
      : socket_(std::move(socket)), tls_(std::move(tls)) {}

  /// Use the socket to connect, to set options and to wait for room, but not to read or write.
  Socket& socket() { return socket_; }
  executor_type get_executor() { return socket_.get_executor(); }
  /// Returns null for a plain stream.
  [[nodiscard]] const TlsStream* tls() const { return tls_.get(); }
  std::unique_ptr<TlsStream> release_tls() { return std::move(tls_); }

  /// Starts TLS on the connected socket. See TlsStream for `host` and `port`. The loop calls `done` later.
  /// There is no timeout: the caller closes the stream.
  void async_handshake(TlsContext& context, const std::string& host, uint16_t port,
                       std::function<void(Error)> done);

  /// These never wait: they fail with would_block. Bytes that write_some() did not take must be written next.
  size_t read_some(boost::asio::mutable_buffer buffer, Error& error);
  size_t write_some(boost::asio::const_buffer buffer, Error& error);

  /// Calls `handler(error)` when read_some() is worth a try.
  template <class Handler>
  void async_wait_readable(Handler handler) {
    if (!tls_ || !tls_->has_input()) return socket_.async_wait(Socket::wait_read, std::move(handler));
    boost::asio::post(get_executor(), [handler = std::move(handler)]() mutable { handler(Error()); });
  }

  template <class Handler>
  void async_read_some(boost::asio::mutable_buffer buffer, Handler&& handler) {
    if (!tls_) return socket_.async_read_some(buffer, std::forward<Handler>(handler));
    async_read_tls(buffer, std::forward<Handler>(handler));
  }

  template <class Handler>
  void async_write_some(boost::asio::const_buffer buffer, Handler&& handler) {
    if (!tls_) return socket_.async_write_some(buffer, std::forward<Handler>(handler));
    async_write_tls(buffer, std::forward<Handler>(handler));
  }

  /// Ends the output. Input can still be read.
  void shutdown_send();
  /// Pending operations end with an error.
  void close();

  /// True if TLS itself failed, for example because of a certificate. A retry would fail in the same way.
  [[nodiscard]] bool has_tls_failure() const { return tls_ && !tls_->failure().empty(); }
  [[nodiscard]] Reason failure_reason() const { return tls_ ? tls_->failure_reason() : Reason{}; }
  /// Returns the text for an error of this stream.
  [[nodiscard]] std::string describe(const Error& error) const {
    return has_tls_failure() ? tls_->failure() : error.message();
  }

 private:
  using Transferred = std::function<void(Error, size_t)>;

  void continue_handshake(std::function<void(Error)> done);
  void async_read_tls(boost::asio::mutable_buffer buffer, Transferred done);
  void async_write_tls(boost::asio::const_buffer buffer, Transferred done);

  Socket socket_;
  std::unique_ptr<TlsStream> tls_;
};

}  // namespace rallypoint::net
