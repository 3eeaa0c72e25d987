#include "client/endpoint.h"

#include "raft/base/host_port.h"
#include "raft/base/option_text.h"

namespace rallypoint::client {

std::string Endpoint::authority() const { return join_host_port(host, port); }

Result<Endpoint> parse_endpoint(std::string_view text) {
  const auto wrong = [&](const std::string& why) {
    return Status::invalid_argument("endpoint \"" + std::string(text) + "\": " + why + "; it must be host:port or http://host:port");
  };
  Endpoint endpoint;
  endpoint.text = text;
  std::string_view rest = option_text::trim(text);
  const std::string lower = option_text::to_lower(rest);
  const bool is_secure_unix = lower.starts_with("unixs://");
  if (const auto path = is_secure_unix ? std::optional(std::string(rest.substr(8))) : option_text::parse_unix_url(rest)) {
    if (path->empty()) return wrong("the Unix socket has no path");
    return Endpoint{"localhost", "0", endpoint.text, *path, is_secure_unix};
  }
  if (rest.find('@') != std::string_view::npos)  // The message must not repeat the password.
    return Status::invalid_argument("an endpoint contains '@'; it must be host:port, and the user and password have their own options");
  if (lower.starts_with("http://") || lower.starts_with("https://")) {
    endpoint.uses_tls = lower.starts_with("https://");
    rest = split_scheme(rest).rest;
  }
  if (rest.ends_with('/')) rest.remove_suffix(1);
  HostAndPort parts = split_host_port(rest, HostEnd::kFirstColon);
  if (parts.host.starts_with('[')) {
    const size_t end = parts.host.find(']');
    if (end == std::string_view::npos) return wrong("the bracket of the IPv6 address is not closed");
    if (end + 1 != parts.host.size()) return wrong("something follows the address");
  }
  endpoint.host = parts.host.empty() && parts.port ? "localhost" : parts.bare_host();  // As in Go, ":PORT" means this machine.
  if (endpoint.host.empty()) return wrong("there is no host");
  if (endpoint.host.find_first_of("/?# ") != std::string::npos) return wrong("the host has characters that no host has");
  if (!parts.port) parts.port = "2379";
  endpoint.port = *parts.port;
  if (endpoint.port.size() > 5 || parts.port_number().value_or(0) == 0) return wrong("\"" + endpoint.port + "\" is no port from 1 to 65535");
  return endpoint;
}

}  // namespace rallypoint::client
