// Listener: the bound sockets of the listen URLs, and the loop that accepts on them and deals the connections out.
//
// A URL's host may be a name: it is bound on every address that it resolves to; `localhost` always means both
// 127.0.0.1 and ::1, whatever /etc/hosts says, because clients try either. An address family that this machine lacks
// is skipped. 0.0.0.0 includes IPv6, as in etcd; a port in use is an error that says so.
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/steady_timer.hpp>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/common/config/options.h"
#include "server/common/obs/logging.h"

namespace rallypoint::server {

/// Sockets that listen for `url`, at least one. `option` names the option in messages, e.g. "listen-client-urls".
/// `may_add_ipv6` is false if another URL names an IPv6 address with the same port, which 0.0.0.0 would take from it.
Result<std::vector<boost::asio::ip::tcp::acceptor>> bind_url(boost::asio::io_context& context, const Url& url,
                                                             const std::string& option, bool may_add_ipv6 = true);

/// The socket stays open after its acceptor is destroyed, and the next bind_url() for its address takes it. So connections
/// that were not accepted yet can wait for the next node of this process. Main thread only.
void keep_listening(boost::asio::ip::tcp::acceptor& acceptor);

/// Accepts for ever on one socket. Everything runs on the acceptor's own context.
class Listener {
 public:
  /// Gives the io_context that the next connection shall live on.
  using ChooseContext = std::function<boost::asio::io_context&()>;
  /// Takes an accepted socket (of the context chosen for it); called on the acceptor's context.
  using OnAccept = std::function<void(boost::asio::ip::tcp::socket&&)>;

  Listener(boost::asio::ip::tcp::acceptor&& acceptor, ChooseContext choose, OnAccept on_accept);
  /// Until `is_ready`, connections wait in the kernel's queue.
  void start(std::function<bool()> is_ready);
  [[nodiscard]] uint16_t port() const { return port_; }
  /// "127.0.0.1:2379"
  [[nodiscard]] const std::string& address() const { return address_; }

 private:
  void accept();

  boost::asio::ip::tcp::acceptor acceptor_;
  boost::asio::steady_timer pause_;
  LogInterval failure_log_;
  ChooseContext choose_;
  OnAccept on_accept_;
  uint16_t port_;
  std::string address_;
};

}  // namespace rallypoint::server
