// PortGuard: lets only the machines of a job through to a TCPStore port.
//
// PyTorch's protocol has no login, so the guard goes by addresses. Before its workers start, each agent
// knocks at the port with a secret that it has from the cluster:
//
//   agent:  "K", the secret, the IPv6 networks of its machine, and a newline, with spaces between them
//   guard:  the address from which the knock came, and a newline
//
// That address is admitted too, because NAT may have given it. IPv4 is written as in ::ffff:10.0.0.1/128. No
// request of PyTorch begins with "K". A stranger is kept waiting for some seconds, because the agents of
// another replica group may be about to knock.
//
// Only the thread of the channel's loop may use it. It must be owned by a shared_ptr.
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <set>
#include <string>

#include "client/channel.h"

namespace rallypoint::client {

class PortGuard : public std::enable_shared_from_this<PortGuard> {
 public:
  using Socket = boost::asio::ip::tcp::socket;

  /// `serve` gets the admitted connections, of which nothing has been read.
  PortGuard(Channel& channel, std::string secret, std::function<void(Socket)> serve,
            std::function<void(const std::string& why)> on_refused);

  void screen(Socket socket);

 private:
  using Address = boost::asio::ip::address_v6;
  struct Visitor {
    Socket socket;
    Address source;
    std::unique_ptr<Timer> patience;  ///< set for a stranger
    std::string knock;
    bool has_request = false;
    bool is_late = false;  ///< Its time was over before it had sent a request.
  };
  using Place = std::list<Visitor>::iterator;

  void await_first_byte(Place place);
  void read_knock(Place place);
  void take_knock(Place place);
  [[nodiscard]] bool admits(const Address& source) const;
  void let_in(Place place);
  /// Lets a stranger in if its machine has knocked meanwhile, and otherwise turns it away.
  void stop_waiting(Place place);
  void forget(Place place);

  Channel& channel_;
  const std::string secret_;
  const std::function<void(Socket)> serve_;
  const std::function<void(const std::string&)> on_refused_;
  std::map<unsigned short, std::set<Address>> networks_;  ///< by the length of their prefix
  std::list<Visitor> visitors_;
  std::list<Place> strangers_;  ///< oldest first
};

}  // namespace rallypoint::client
