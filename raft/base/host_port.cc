#include "raft/base/host_port.h"

#include <charconv>

namespace rallypoint {

SchemeAndRest split_scheme(std::string_view text) {
  constexpr std::string_view kSeparator = "://";
  const size_t end = text.find(kSeparator);
  if (end == std::string_view::npos) return {std::nullopt, text};
  return {text.substr(0, end), text.substr(end + kSeparator.size())};
}

bool HostAndPort::has_brackets() const {
  return host.starts_with('[') && host.ends_with(']');
}

std::string_view HostAndPort::bare_host() const {
  return has_brackets() ? host.substr(1, host.size() - 2) : host;
}

std::optional<uint16_t> HostAndPort::port_number() const {
  if (!port) return std::nullopt;
  uint16_t number = 0;
  const char* end = port->data() + port->size();
  const auto [stop, error] = std::from_chars(port->data(), end, number);
  if (error != std::errc() || stop != end) return std::nullopt;
  return number;
}

HostAndPort split_host_port(std::string_view text, HostEnd end) {
  const size_t colon = end == HostEnd::kLastColon
                           ? text.rfind(':')
                           : text.find(':', text.starts_with('[') ? text.find(']') : 0);
  if (colon == std::string_view::npos) return {text, std::nullopt};
  return {text.substr(0, colon), text.substr(colon + 1)};
}

std::string join_host_port(const std::string& bare_host, const std::string& port) {
  return (bare_host.find(':') != std::string::npos ? "[" + bare_host + "]" : bare_host) + ":" + port;
}

}  // namespace rallypoint
