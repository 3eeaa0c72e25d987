#include "raft/base/url_text.h"

#include <arpa/inet.h>

#include <algorithm>
#include <optional>

#include "raft/base/host_port.h"
#include "raft/base/option_text.h"

namespace rallypoint::url_text {
namespace {

struct Parts {
  std::string scheme;
  std::string host;  ///< an IPv6 address has its brackets
  std::string port;
};

std::string canonical_host(std::string host) {
  if (host.ends_with('.')) host.pop_back();
  in6_addr address = {};
  if (!host.starts_with('[') || !host.ends_with(']') ||
      ::inet_pton(AF_INET6, host.substr(1, host.size() - 2).c_str(), &address) != 1)
    return host;
  char text[INET6_ADDRSTRLEN];
  if (IN6_IS_ADDR_V4MAPPED(&address)) return ::inet_ntop(AF_INET, &address.s6_addr[12], text, sizeof text);
  return std::string("[") + ::inet_ntop(AF_INET6, &address, text, sizeof text) + "]";
}

std::optional<Parts> split(std::string_view url) {
  std::string text = option_text::to_lower(url);
  if (text.ends_with('/')) text.pop_back();
  const auto [scheme, rest] = split_scheme(text);
  const auto [host, port] = split_host_port(rest);
  if (!scheme || !scheme->starts_with("http") || !port) return std::nullopt;
  const size_t zeros = std::min(port->find_first_not_of('0'), port->size());
  return Parts{std::string(*scheme), canonical_host(std::string(host)), std::string(port->substr(zeros))};
}

bool is_address(const std::string& host) {
  in_addr address = {};
  return host.starts_with('[') || ::inet_pton(AF_INET, host.c_str(), &address) == 1;
}

}  // namespace

std::string canonical(std::string_view url) {
  const std::optional<Parts> parts = split(url);
  return parts ? parts->scheme + "://" + parts->host + ":" + parts->port : std::string(url);
}

bool is_numeric(std::string_view url) {
  const std::optional<Parts> parts = split(url);
  return parts && is_address(parts->host);
}

bool is_loopback_host(std::string_view host) {
  return host == "localhost" || host == "::1" || (host.starts_with("127.") && is_address(std::string(host)));
}

bool is_local(std::string_view url) {
  const std::optional<Parts> parts = split(url);
  if (!parts) return url.starts_with("unix");
  const std::string& host = parts->host;
  return is_loopback_host(host) || host == "[::1]" || host == "[::]" || host == "0.0.0.0";
}

}  // namespace rallypoint::url_text
