#include "client/endpoint.h"

#include <algorithm>
#include <cctype>

#include "raft/base/option_text.h"

namespace rallypoint::client {

std::string Endpoint::authority() const { return (host.find(':') != std::string::npos ? "[" + host + "]" : host) + ":" + port; }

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
    rest.remove_prefix(rest.find("//") + 2);
  }
  if (rest.ends_with('/')) rest.remove_suffix(1);
  const bool is_only_port = rest.starts_with(':');
  if (rest.starts_with('[')) {
    const size_t end = rest.find(']');
    if (end == std::string_view::npos) return wrong("the bracket of the IPv6 address is not closed");
    endpoint.host = rest.substr(1, end - 1);
    rest.remove_prefix(end + 1);
  } else {
    const size_t end = std::min(rest.find(':'), rest.size());
    endpoint.host = rest.substr(0, end);
    rest.remove_prefix(end);
  }
  if (rest.starts_with(':')) rest.remove_prefix(1);
  else if (!rest.empty()) return wrong("something follows the address");
  else rest = "2379";
  if (is_only_port) endpoint.host = "localhost";  // As in Go, ":PORT" means this machine.
  if (endpoint.host.empty()) return wrong("there is no host");
  if (endpoint.host.find_first_of("/?# ") != std::string::npos) return wrong("the host has characters that no host has");
  if (rest.empty() || rest.size() > 5 || !std::all_of(rest.begin(), rest.end(), [](unsigned char c) { return std::isdigit(c) != 0; }) || std::stoi(std::string(rest)) > 65535 ||
      std::stoi(std::string(rest)) == 0)
    return wrong("\"" + std::string(rest) + "\" is no port from 1 to 65535");
  endpoint.port = rest;
  return endpoint;
}

}  // namespace rallypoint::client
