#include "client/store/forwarder.h"

#include <array>
#include <boost/asio/write.hpp>
#include <tuple>
#include <utility>

namespace rallypoint::client {

using boost::asio::ip::tcp;
using boost::system::error_code;

struct Forwarder::Link : std::enable_shared_from_this<Link> {
  struct End {
    tcp::socket socket;
    std::array<char, 8192> received{};
  };

  explicit Link(tcp::socket accepted)
      : client{std::move(accepted)}, store{tcp::socket(client.socket.get_executor())} {}

  void pass(End& from, End& to) {
    from.socket.async_read_some(boost::asio::buffer(from.received), [self = shared_from_this(), &from, &to](
                                                                        error_code error, size_t count) {
      // The last request of a client that has gone must still be executed, so only this direction ends.
      if (error) return void(to.socket.shutdown(tcp::socket::shutdown_send, error));
      boost::asio::async_write(to.socket, boost::asio::buffer(from.received, count),
                               [self, &from, &to](error_code failed, size_t) {
                                 if (!failed) self->pass(from, to);
                               });
    });
  }

  End client, store;
};

Forwarder::~Forwarder() {
  error_code ignored;
  for (const auto& weak : links_)
    if (const auto link = weak.lock())
      for (Link::End* end : {&link->client, &link->store}) std::ignore = end->socket.close(ignored);
}

void Forwarder::forward(tcp::socket client) {
  if (links_.size() >= sweep_at_) {
    links_.remove_if([](const auto& link) { return link.expired(); });
    sweep_at_ = 2 * links_.size();
  }
  const auto link = std::make_shared<Link>(std::move(client));
  links_.push_back(link);
  link->store.socket.async_connect(
      {boost::asio::ip::address_v4::loopback(), port_}, [link](error_code error) {
        if (error) return;
        for (Link::End* end : {&link->client, &link->store})
          std::ignore = end->socket.set_option(tcp::no_delay(true), error);
        std::ignore = link->client.socket.set_option(tcp::socket::keep_alive(true), error);
        link->pass(link->client, link->store);
        link->pass(link->store, link->client);
      });
}

}  // namespace rallypoint::client
