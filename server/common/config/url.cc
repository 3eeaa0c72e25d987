// Url (server/common/config/options.h): its text, and what is refused in one.
#include <arpa/inet.h>

#include "raft/base/host_port.h"
#include "raft/base/option_text.h"
#include "server/common/config/options.h"

namespace rallypoint::server {

std::string Url::to_string() const {
  if (is_unix()) return scheme + "://" + host;
  return scheme + "://" + join_host_port(host, std::to_string(port));
}

std::string Url::host_port() const { return to_string().substr(scheme == "http" ? std::string_view("http://").size() : 0); }

Result<Url> Url::parse(std::string_view text) {
  text = option_text::trim(text);
  const std::string quoted = "\"" + std::string(text) + "\"";
  const auto wrong = [&](const std::string& why) {
    return Status::invalid_argument(quoted + " " + why + "; write e.g. http://10.0.0.1:2379");
  };
  const bool is_unix_tls = option_text::to_lower(text).starts_with("unixs:");
  if (const auto path = option_text::parse_unix_url(is_unix_tls ? "unix" + std::string(text.substr(5)) : std::string(text))) {
    if (path->empty()) return Status::invalid_argument(quoted + " has no path; write e.g. unix:///run/rallypoint/client.sock");
    return Url{is_unix_tls ? "unixs" : "unix", *path, 0};
  }
  Url url;
  auto [written_scheme, rest] = split_scheme(text);
  if (!written_scheme) return wrong("has no scheme");
  url.scheme = option_text::to_lower(*written_scheme);
  if (url.scheme != "http" && url.scheme != "https") return wrong("has a scheme other than http, https, unix and unixs");
  if (rest.ends_with('/')) rest.remove_suffix(1);
  if (rest.find_first_of("/?#@ \t") != std::string_view::npos) return wrong("has more than a host and a port");
  const HostAndPort parts = split_host_port(rest);
  if (!parts.port || parts.host.starts_with('[') != parts.host.ends_with(']')) return wrong("has no port");
  const std::optional<uint16_t> number = parts.port_number();
  if (!number) return wrong("has no port from 0 to 65535");
  url.port = *number;
  url.host = parts.bare_host();
  if (parts.has_brackets()) {
    in6_addr address;
    if (::inet_pton(AF_INET6, url.host.c_str(), &address) != 1) return wrong("has no IPv6 address in its brackets");
  } else {
    if (url.host.empty()) return wrong("has no host");
    if (url.host.find(':') != std::string::npos) return wrong("has an IPv6 address without brackets");
  }
  return url;
}

}  // namespace rallypoint::server
