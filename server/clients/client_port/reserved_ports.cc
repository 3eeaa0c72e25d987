#include "server/clients/client_port/reserved_ports.h"

#include <algorithm>
#include <iterator>
#include <utility>
#include <vector>

#include "server/clients/rpc/early_listen.h"
#include "server/clients/rpc/listener.h"

namespace rallypoint::server {
namespace {

bool has_fixed_port(const Url& url) {
  return !url.is_unix() && url.port != 0;
}

bool shares_port_with_tls(const Url& url, const std::vector<Url>& urls) {
  return !url.is_tls() && std::ranges::any_of(urls, [&](const Url& other) {
    return other.is_tls() && other.host == url.host && other.port == url.port;
  });
}

}  // namespace

Status reserve_client_ports(const Options& options) {
  boost::asio::io_context context;
  std::vector<boost::asio::ip::tcp::acceptor> peer_sockets, http_sockets;
  // As at each later start, only the early listener precedes the peer ports, and a lone member can do without
  // them.
  for (const Url& url : options.listen_peer_urls) {
    if (!has_fixed_port(url) || has_early_listener(url.port)) continue;
    auto sockets = bind_url(context, url, "listen-peer-urls", false);
    if (sockets.is_ok()) std::ranges::move(*sockets, std::back_inserter(peer_sockets));
  }
  const std::pair<const char*, const std::vector<Url>&> lists[] = {
      {"listen-client-urls", options.listen_client_urls},
      {"listen-client-http-urls", options.listen_client_http_urls},
      {"listen-metrics-urls", options.listen_metrics_urls}};
  for (const auto& [option, urls] : lists) {
    for (const Url& url : urls) {
      if (!has_fixed_port(url) || shares_port_with_tls(url, urls)) continue;
      auto sockets = bind_url(context, url, option, false);
      if (!sockets.is_ok()) return sockets.status();
      std::ranges::move(*sockets, std::back_inserter(http_sockets));
    }
  }
  // A later URL may share a socket that is kept. Only TCPStore URLs may do so, so the others are kept last.
  for (const TcpStoreUrl& store : options.listen_tcpstore_urls) {
    if (!has_fixed_port(store.url)) continue;
    auto sockets = bind_url(context, store.url, "listen-tcpstore-urls", false);
    if (!sockets.is_ok()) return sockets.status();
    for (auto& socket : *sockets) keep_listening(socket);
  }
  for (auto& socket : http_sockets) keep_listening(socket);
  return Status::ok();
}

}  // namespace rallypoint::server
