// ScriptedMember: a member that accepts one connection, says only what the test tells it, HTTP/2 frame by
// frame, and answers nothing by itself. It does nothing but in these calls, so it needs no thread and no
// time.
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/write.hpp>
#include <string>
#include <string_view>

#include "tests/support/raw_h2_client.h"

namespace rallypoint::client {

namespace h2 = server::h2;

class ScriptedMember {
  using tcp = boost::asio::ip::tcp;

 public:
  explicit ScriptedMember(boost::asio::io_context& loop)
      : acceptor_(loop, {boost::asio::ip::address_v4::loopback(), 0}), socket_(loop) {
    acceptor_.non_blocking(true);
  }

  [[nodiscard]] std::string endpoint() const {
    return "127.0.0.1:" + std::to_string(acceptor_.local_endpoint().port());
  }
  bool is_dialled() {
    boost::system::error_code error;
    if (!socket_.is_open()) acceptor_.accept(socket_, error);
    return socket_.is_open();
  }
  /// Says it, and a PING behind it. Returns the frame by which the client shows that it has come so far.
  std::string say(std::string_view frames) {
    const std::string payload = h2::number32(0) + h2::number32(++pings_);
    boost::asio::write(socket_,
                       boost::asio::buffer(std::string(frames) + h2::frame(h2::kPing, 0, 0, payload)));
    return h2::frame(h2::kPing, h2::kAck, 0, payload);
  }
  /// All that the client has said so far.
  const std::string& heard() {
    socket_.non_blocking(true);
    char buffer[4096];
    boost::system::error_code error;
    while (const size_t bytes = socket_.read_some(boost::asio::buffer(buffer), error))
      heard_.append(buffer, bytes);
    return heard_;
  }

 private:
  tcp::acceptor acceptor_;
  tcp::socket socket_;
  uint32_t pings_ = 0;
  std::string heard_;
};

}  // namespace rallypoint::client
