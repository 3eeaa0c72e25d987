#include "client/store/port_guard.h"

#include <openssl/crypto.h>

#include <algorithm>
#include <array>
#include <boost/asio/ip/network_v6.hpp>
#include <sstream>
#include <tuple>
#include <utility>

namespace rallypoint::client {
namespace {

namespace ip = boost::asio::ip;
using boost::system::error_code;

constexpr char kKnock = 'K';
constexpr size_t kKnockBytesMax = 256 << 10;
constexpr Duration kPatience = Duration::seconds(5);
/// Beyond this, the oldest stranger is turned away, so that strangers cannot use up the descriptors.
constexpr size_t kStrangersMax = 256;

/// The result has no scope, so that equal addresses compare equal.
ip::address_v6 as_v6(const ip::address& address) {
  return address.is_v4() ? ip::make_address_v6(ip::v4_mapped, address.to_v4())
                         : ip::address_v6(address.to_v6().to_bytes());
}

std::string text_of(const ip::address_v6& address) {
  return address.is_v4_mapped() ? ip::make_address_v4(ip::v4_mapped, address).to_string()
                                : address.to_string();
}

}  // namespace

PortGuard::PortGuard(Channel& channel, std::string secret, std::function<void(Socket)> serve,
                     std::function<void(const std::string&)> on_refused)
    : channel_(channel),
      secret_(std::move(secret)),
      serve_(std::move(serve)),
      on_refused_(std::move(on_refused)) {}

void PortGuard::screen(Socket socket) {
  error_code error;
  const Address source = as_v6(socket.remote_endpoint(error).address());
  if (error || socket.non_blocking(true, error)) return;
  const auto place = visitors_.insert(visitors_.end(), {.socket = std::move(socket), .source = source});
  if (!admits(source)) {
    place->patience = channel_.make_timer();
    place->patience->set(channel_.now() + kPatience, [this, place] { stop_waiting(place); });
    strangers_.push_back(place);
    if (strangers_.size() > kStrangersMax) stop_waiting(strangers_.front());
  }
  await_first_byte(place);
}

void PortGuard::await_first_byte(Place place) {
  place->socket.async_wait(Socket::wait_read, [weak = weak_from_this(), place](error_code error) {
    const auto self = weak.lock();
    if (self == nullptr) return;
    char first = 0;
    if (!error) place->socket.receive(boost::asio::buffer(&first, 1), Socket::message_peek, error);
    if (error == boost::asio::error::would_block) return self->await_first_byte(place);
    if (error) return self->forget(place);
    if (first == kKnock) return self->read_knock(place);
    if (self->admits(place->source)) return self->let_in(place);
    place->has_request = true;
    if (place->is_late) self->stop_waiting(place);
  });
}

void PortGuard::read_knock(Place place) {
  place->socket.async_wait(Socket::wait_read, [weak = weak_from_this(), place](error_code error) {
    const auto self = weak.lock();
    if (self == nullptr) return;
    std::array<char, 4096> bytes{};
    const size_t count = error ? 0 : place->socket.receive(boost::asio::buffer(bytes), 0, error);
    place->knock.append(bytes.data(), count);
    const std::string& secret = self->secret_;
    if (place->knock.size() > secret.size()) {
      if (CRYPTO_memcmp(place->knock.data() + 1, secret.data(), secret.size()) != 0)
        return self->forget(place);
      if (place->knock.ends_with('\n')) return self->take_knock(place);
    }
    if ((error && error != boost::asio::error::would_block) || place->knock.size() > kKnockBytesMax)
      return self->forget(place);
    self->read_knock(place);
  });
}

void PortGuard::take_knock(Place place) {
  std::istringstream words(place->knock.substr(1 + secret_.size()));
  std::string word;
  networks_[128].insert(place->source);
  error_code error;
  while (words >> word)
    if (const ip::network_v6 network = ip::make_network_v6(word, error); !error)
      networks_[network.prefix_length()].insert(network.network());
  place->socket.send(boost::asio::buffer(text_of(place->source) + '\n'), 0, error);
  forget(place);
  for (const Place stranger : std::list(strangers_))
    if (admits(stranger->source)) stop_waiting(stranger);
}

bool PortGuard::admits(const Address& source) const {
  return std::ranges::any_of(networks_, [&](const auto& of_length) {
    return of_length.second.contains(ip::network_v6(source, of_length.first).network());
  });
}

void PortGuard::let_in(Place place) {
  Socket socket = std::move(place->socket);
  forget(place);
  serve_(std::move(socket));
}

void PortGuard::stop_waiting(Place place) {
  strangers_.remove(place);
  if (admits(place->source)) {
    if (place->has_request) let_in(place);
    return;
  }
  if (!place->has_request) {
    // This ends the wait that is under way. Its handler still takes a knock that has arrived.
    place->is_late = true;
    error_code ignored;
    std::ignore = place->socket.shutdown(Socket::shutdown_receive, ignored);
    return;
  }
  on_refused_(text_of(place->source) +
              " is no machine of this job; if it needs MASTER_PORT, add it to store_clients in --rdzv_conf");
  forget(place);
}

void PortGuard::forget(Place place) {
  if (place->patience != nullptr) strangers_.remove(place);
  visitors_.erase(place);
}

}  // namespace rallypoint::client
