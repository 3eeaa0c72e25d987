// Url (server/config/options.h): its text, and what is refused in one.
#include <arpa/inet.h>

#include <charconv>

#include "raft/base/option_text.h"
#include "server/config/options.h"

namespace rallypoint::server {

std::string Url::to_string() const {
  if (is_unix()) return scheme + "://" + host;
  const bool v6 = host.find(':') != std::string::npos;
  return scheme + "://" + (v6 ? "[" + host + "]" : host) + ":" + std::to_string(port);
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
  const size_t scheme_end = text.find("://");
  if (scheme_end == std::string_view::npos) return wrong("has no scheme");
  url.scheme = option_text::to_lower(text.substr(0, scheme_end));
  if (url.scheme != "http" && url.scheme != "https") return wrong("has a scheme other than http, https, unix and unixs");
  std::string_view rest = text.substr(scheme_end + 3);
  if (rest.ends_with('/')) rest.remove_suffix(1);
  if (rest.find_first_of("/?#@ \t") != std::string_view::npos) return wrong("has more than a host and a port");
  const size_t colon = rest.rfind(':');
  const std::string_view host = rest.substr(0, colon);
  if (colon == std::string_view::npos || (host.starts_with('[') != host.ends_with(']')))
    return wrong("has no port");
  const std::string_view port = rest.substr(colon + 1);
  const auto [stop, error] = std::from_chars(port.data(), port.data() + port.size(), url.port);
  if (port.empty() || error != std::errc() || stop != port.data() + port.size())
    return wrong("has no port from 0 to 65535");
  if (host.starts_with('[')) {
    url.host = host.substr(1, host.size() - 2);
    in6_addr address;
    if (::inet_pton(AF_INET6, url.host.c_str(), &address) != 1) return wrong("has no IPv6 address in its brackets");
  } else {
    url.host = host;
    if (url.host.empty()) return wrong("has no host");
    if (url.host.find(':') != std::string::npos) return wrong("has an IPv6 address without brackets");
  }
  return url;
}

}  // namespace rallypoint::server
