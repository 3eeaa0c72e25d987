#include "server/clients/rpc/listener.h"

#include <fcntl.h>

#include <algorithm>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/v6_only.hpp>
#include <map>
#include <sstream>

#include "client/net/resolver.h"
#include "client/net/unix_socket.h"
#include "server/clients/rpc/early_listen.h"

namespace rallypoint::server {

namespace asio = boost::asio;
using asio::ip::tcp;
using boost::system::error_code;

namespace {

constexpr int kBacklog = 4096;  // a restart storm of a large job; the kernel caps it at somaxconn

Result<std::vector<tcp::endpoint>> resolve(const Url& url, const std::string& option) {
  auto found = net::resolve_blocking(url.host, url.port);
  if (!found.is_ok())
    return Status::invalid_argument("--" + option + ": the host of " + url.to_string() + " can't be resolved (" +
                                    found.status().message() + "); give an IP address of this machine, or localhost");
  std::sort(found->begin(), found->end());  // IPv4 comes first, so it chooses the port if that is 0.
  return found;
}

/// The duplicates that keep_listening() has made.
std::map<tcp::endpoint, int> kept_sockets;

error_code listen_on(tcp::acceptor& acceptor, const tcp::endpoint& endpoint, bool is_ipv6_only = false) {
  error_code error;
  if (const auto kept = kept_sockets.extract(endpoint)) {
    acceptor.assign(endpoint.protocol(), kept.mapped(), error);
    return error;
  }
  if (const int early = take_early_listener(endpoint.data()); early >= 0) {
    acceptor.assign(endpoint.protocol(), early, error);
    return error;
  }
  acceptor.open(endpoint.protocol(), error);
  if (error) return error;
  acceptor.set_option(asio::socket_base::reuse_address(true), error);
  if (error) return error;
  // "::" takes IPv4 too, as people expect of it; any other IPv6 address is only itself.
  if (endpoint.address().is_v6()) {
    acceptor.set_option(asio::ip::v6_only(is_ipv6_only || !endpoint.address().is_unspecified()), error);
    if (error) return error;
  }
  acceptor.bind(endpoint, error);
  if (error) return error;
  acceptor.listen(kBacklog, error);
  return error;
}

bool is_absent_family(const error_code& error) {
  return error == asio::error::address_family_not_supported ||
         error == boost::system::errc::address_not_available || error == boost::system::errc::protocol_not_supported;
}

std::string endpoint_text(const tcp::endpoint& endpoint) {
  std::ostringstream out;
  out << endpoint;
  return out.str();
}

}  // namespace

Result<std::vector<tcp::acceptor>> bind_url(asio::io_context& context, const Url& url, const std::string& option, bool may_add_ipv6) {
  std::vector<tcp::acceptor> acceptors;
  if (url.is_unix()) {
    const Status status = net::listen_unix(acceptors.emplace_back(context), url.host, kBacklog);
    if (!status.is_ok()) return Status::invalid_argument("--" + option + ": " + status.message());
    return acceptors;
  }
  auto endpoints = resolve(url, option);
  if (!endpoints.is_ok()) return endpoints.status();

  error_code absent;
  uint16_t port = url.port;
  for (tcp::endpoint endpoint : endpoints.value()) {
    endpoint.port(port);  // port 0: all addresses of the name get the port that the first one got
    tcp::acceptor acceptor(context);
    const error_code error = listen_on(acceptor, endpoint);
    if (!error) {
      port = acceptor.local_endpoint().port();
      acceptors.push_back(std::move(acceptor));
    } else if (is_absent_family(error)) {
      absent = error;
    } else if (error == asio::error::address_in_use) {
      return Status::already_exists("--" + option + ": " + url.to_string() + ": the address " + endpoint_text(endpoint) +
                                    " is in use by another process (see `ss -ltnp`); stop it, or choose another port");
    } else if (error == asio::error::access_denied) {
      return Status(Code::kPermissionDenied, "--" + option + ": " + url.to_string() + ": no permission to listen on " +
                                                 endpoint_text(endpoint) + "; ports below 1024 need root, choose a higher one");
    } else {
      return Status::invalid_argument("--" + option + ": " + url.to_string() + ": can't listen on " +
                                      endpoint_text(endpoint) + ": " + error.message());
    }
  }
  if (acceptors.empty())
    return Status::invalid_argument("--" + option + ": " + url.to_string() + ": this machine does not have the address " +
                                    url.host + " (" + absent.message() +
                                    "); give one that `ip addr` shows, or 0.0.0.0 for all");
  // It is a second socket, so that IPv4 is served whatever is wrong with IPv6.
  if (may_add_ipv6 && acceptors.front().local_endpoint().address() == asio::ip::address_v4::any()) {
    tcp::acceptor acceptor(context);
    const error_code error = listen_on(acceptor, {tcp::v6(), port}, true);
    if (!error) acceptors.push_back(std::move(acceptor));
    else if (!is_absent_family(error)) log_warning("--" + option + ": " + url.to_string() + " serves only IPv4", {{"reason", error.message()}});
  }
  return acceptors;
}

void keep_listening(tcp::acceptor& acceptor) {
  const int duplicate = ::fcntl(acceptor.native_handle(), F_DUPFD_CLOEXEC, 0);
  if (duplicate >= 0) kept_sockets[acceptor.local_endpoint()] = duplicate;
}

void Listener::start(std::function<bool()> is_ready) {
  if (is_ready()) return accept();
  pause_.expires_after(std::chrono::milliseconds(10));
  pause_.async_wait([this, is_ready = std::move(is_ready)](error_code stopped) mutable {
    if (!stopped) start(std::move(is_ready));
  });
}

Listener::Listener(tcp::acceptor&& acceptor, ChooseContext choose, OnAccept on_accept)
    : acceptor_(std::move(acceptor)),
      pause_(acceptor_.get_executor()),
      choose_(std::move(choose)),
      on_accept_(std::move(on_accept)) {
  const auto unix_url = net::unix_url_of(acceptor_.native_handle());
  port_ = unix_url ? 0 : acceptor_.local_endpoint().port();
  address_ = unix_url ? *unix_url : endpoint_text(acceptor_.local_endpoint());
}

void Listener::accept() {
  acceptor_.async_accept(choose_(), [this](error_code error, tcp::socket socket) {
    if (error == asio::error::operation_aborted) return;
    if (!error) {
      on_accept_(std::move(socket));
      return accept();
    }
    if (error == asio::error::connection_aborted) return accept();
    // Out of descriptors or memory: it passes when connections close. Spinning on it would not help them to.
    if (const uint64_t times = failure_log_.count_one())
      log_warning("can't accept a connection", {{"address", address_}, {"reason", error.message()}, {"times", times}});
    pause_.expires_after(std::chrono::milliseconds(100));
    pause_.async_wait([this](error_code stopped) {
      if (!stopped) accept();
    });
  });
}

}  // namespace rallypoint::server
