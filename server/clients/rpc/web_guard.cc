#include "server/clients/rpc/web_guard.h"

#include <arpa/inet.h>

#include <algorithm>
#include <cctype>

#include "raft/base/host_port.h"
#include "raft/base/url_text.h"

namespace rallypoint::server {
namespace {

/// A URL, an origin or a Host header, in the form in which browsers write it.
struct WebAddress {
  std::string scheme;  ///< Empty if the text has none.
  std::string host;    ///< Without brackets and without a final dot.
  std::string port;    ///< Empty if the text has none, or has the default port of its scheme.

  [[nodiscard]] std::string origin() const { return scheme + "://" + host + " " + port; }
};

WebAddress parse_web_address(std::string_view original, std::string_view default_scheme = "") {
  std::string text(original);
  std::ranges::transform(text, text.begin(),
                         [](unsigned char c) { return static_cast<char>(std::tolower(c)); });
  const auto [scheme, rest] = split_scheme(text);
  const std::string_view authority = rest.substr(0, rest.find('/'));
  HostAndPort parts = split_host_port(authority);
  const bool is_within_ipv6 = !parts.host.ends_with(']') && parts.host.find(':') != std::string_view::npos;
  if (parts.host.empty() || is_within_ipv6) parts = {authority, std::nullopt};
  WebAddress address{.scheme = std::string(scheme.value_or(default_scheme)),
                     .host = std::string(parts.bare_host()),
                     .port = std::string(parts.port.value_or(""))};
  if (address.port == (address.scheme == "https" ? "443" : "80")) address.port.clear();
  if (address.host.ends_with('.')) address.host.pop_back();
  return address;
}

bool is_literal_address(const std::string& host) {
  in6_addr ignored{};
  return inet_pton(AF_INET, host.c_str(), &ignored) == 1 || inet_pton(AF_INET6, host.c_str(), &ignored) == 1;
}

}  // namespace

WebGuard::WebGuard(const Settings& settings)
    : hosts_{"localhost", "localhost.localdomain", "ip6-localhost"},
      allows_all_origins_(std::ranges::contains(settings.origins, "*")) {
  if (settings.listed_hosts.empty())
    host_check_ = settings.is_only_on_loopback ? HostCheck::kOfLocalClients : HostCheck::kNone;
  else
    host_check_ = std::ranges::contains(settings.listed_hosts, "*") ? HostCheck::kNone : HostCheck::kOfAll;
  // A word without a scheme, such as "none", matches no origin that a browser sends.
  for (const std::string& origin : settings.origins) origins_.push_back(parse_web_address(origin).origin());
  for (const std::string& host : settings.listed_hosts) hosts_.push_back(parse_web_address(host).host);
  for (const std::string& host : settings.own_hosts) hosts_.push_back(parse_web_address(host).host);
}

bool WebGuard::is_own_host(const Request& request) const {
  if (request.is_tls) return true;  // The browser has checked the name against the certificate.
  const std::string host = parse_web_address(request.host).host;
  // No DNS server is asked for a name below localhost (RFC 6761 6.3).
  return is_literal_address(host) || host.ends_with(".localhost") || std::ranges::contains(hosts_, host);
}

bool WebGuard::allows_host(const Request& request) const {
  const bool is_checked = host_check_ == HostCheck::kOfAll || (host_check_ == HostCheck::kOfLocalClients &&
                                                               url_text::is_loopback_host(request.client));
  return !is_checked || request.host.empty() || is_own_host(request);
}

bool WebGuard::trusts_origin(const Request& request) const {
  const WebAddress page = parse_web_address(request.origin);
  if (std::ranges::count(origins_, page.origin()) != 0) return true;
  // A plain connection may come from a proxy that has ended TLS.
  const bool scheme_fits = page.scheme == "https" || (page.scheme == "http" && !request.is_tls);
  return scheme_fits && page.origin() == parse_web_address(request.host, page.scheme).origin() &&
         is_own_host(request);
}

}  // namespace rallypoint::server
