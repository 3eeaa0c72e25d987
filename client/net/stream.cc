#include "client/net/stream.h"

#include <sys/socket.h>

#include <cerrno>

namespace rallypoint::net {
namespace {

Stream::Error errno_as_error() {
  return {errno, boost::system::system_category()};
}

size_t transferred_bytes(ssize_t result, Stream::Error& error) {
  error = result < 0 ? errno_as_error() : Stream::Error();
  return result < 0 ? 0 : static_cast<size_t>(result);
}

}  // namespace

void Stream::async_handshake(TlsContext& context, const std::string& host, uint16_t port,
                             std::function<void(Error)> done) {
  Error ignored;
  socket_.set_option(boost::asio::ip::tcp::no_delay(true), ignored);
  tls_ = std::make_unique<TlsStream>(context, socket_.native_handle(), host, port);
  boost::asio::post(get_executor(),
                    [this, done = std::move(done)]() mutable { continue_handshake(std::move(done)); });
}

void Stream::continue_handshake(std::function<void(Error)> done) {
  if (!socket_.is_open()) return done(boost::asio::error::operation_aborted);
  const TlsStream::Progress progress = tls_->handshake();
  if (progress == TlsStream::Progress::kDone) return done({});
  if (progress == TlsStream::Progress::kFailed) return done(errno_as_error());
  socket_.async_wait(progress == TlsStream::Progress::kWantsRead ? Socket::wait_read : Socket::wait_write,
                     [this, done = std::move(done)](Error error) mutable {
                       if (error) return done(error);
                       continue_handshake(std::move(done));
                     });
}

// After close(), the descriptor that tls_ knows may belong to another connection. The plain call fails then.
size_t Stream::read_some(boost::asio::mutable_buffer buffer, Error& error) {
  auto* data = static_cast<char*>(buffer.data());
  const ssize_t result = tls_ && socket_.is_open()
                             ? tls_->receive(data, buffer.size())
                             : ::recv(socket_.native_handle(), data, buffer.size(), MSG_DONTWAIT);
  const size_t bytes = transferred_bytes(result, error);
  if (result == 0 && buffer.size() != 0) error = boost::asio::error::eof;
  return bytes;
}

size_t Stream::write_some(boost::asio::const_buffer buffer, Error& error) {
  const auto* data = static_cast<const char*>(buffer.data());
  if (tls_ && socket_.is_open()) return transferred_bytes(tls_->send(data, buffer.size()), error);
  return transferred_bytes(::send(socket_.native_handle(), data, buffer.size(), MSG_DONTWAIT | MSG_NOSIGNAL),
                           error);
}

void Stream::async_read_tls(boost::asio::mutable_buffer buffer, Transferred done) {
  if (buffer.size() == 0) return boost::asio::post(get_executor(), [done = std::move(done)] { done({}, 0); });
  async_wait_readable([this, buffer, done = std::move(done)](Error error) mutable {
    const size_t bytes = error ? 0 : read_some(buffer, error);
    if (error == boost::asio::error::would_block) return async_read_tls(buffer, std::move(done));
    done(error, bytes);
  });
}

void Stream::async_write_tls(boost::asio::const_buffer buffer, Transferred done) {
  Error error;
  const size_t bytes = write_some(buffer, error);
  if (error != boost::asio::error::would_block)
    return boost::asio::post(get_executor(), [error, bytes, done = std::move(done)] { done(error, bytes); });
  socket_.async_wait(Socket::wait_write, [this, buffer, done = std::move(done)](Error failed) mutable {
    if (failed) return done(failed, 0);
    async_write_tls(buffer, std::move(done));
  });
}

void Stream::shutdown_send() {
  if (tls_ && socket_.is_open()) tls_->send_close_notify();
  Error ignored;
  socket_.shutdown(Socket::shutdown_send, ignored);
}

void Stream::close() {
  if (tls_ && socket_.is_open()) tls_->send_close_notify();
  Error ignored;
  socket_.close(ignored);
}

}  // namespace rallypoint::net
