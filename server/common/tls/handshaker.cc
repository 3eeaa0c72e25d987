#include "server/common/tls/handshaker.h"

#include "client/net/unix_socket.h"
#include "server/common/tls/handshake_loop.h"

namespace rallypoint::server {

Handshaker::Handshaker(Settings settings) : settings_(settings) {}

Handshaker::~Handshaker() = default;

void Handshaker::run(net::Stream::Socket socket, HandshakeRules rules, Done done) {
  while (loops_.size() < settings_.threads) loops_.push_back(std::make_unique<HandshakeLoop>(settings_));
  loops_[next_loop_++ % loops_.size()]->add(std::move(socket), std::move(rules), std::move(done));
}

void Handshaker::stop() {
  loops_.clear();
}

std::string remote_address_of(net::Stream::Socket& socket) {
  if (auto url = net::unix_url_of(socket.native_handle())) return *url;
  boost::system::error_code error;
  const boost::asio::ip::address address = socket.remote_endpoint(error).address();
  if (error) return "";
  if (address.is_v4() || !address.to_v6().is_v4_mapped()) return address.to_string();
  return boost::asio::ip::make_address_v4(boost::asio::ip::v4_mapped, address.to_v6()).to_string();
}

}  // namespace rallypoint::server
