// Forwarder: passes connections on to a port on loopback, byte for byte.
//
// With on_lost=peers, the job uses PyTorch's own store, which admits everybody. So that listens on loopback,
// behind the guarded port. Its connections end with the forwarder. Only the thread of their loop may use it.
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <cstdint>
#include <list>
#include <memory>

namespace rallypoint::client {

class Forwarder {
 public:
  explicit Forwarder(uint16_t port) : port_(port) {}
  ~Forwarder();
  Forwarder(const Forwarder&) = delete;
  Forwarder& operator=(const Forwarder&) = delete;

  void forward(boost::asio::ip::tcp::socket client);

 private:
  struct Link;

  const uint16_t port_;
  std::list<std::weak_ptr<Link>> links_;  ///< Its operations own each link.
  size_t sweep_at_ = 0;                   ///< At this size, the ended ones are removed.
};

}  // namespace rallypoint::client
