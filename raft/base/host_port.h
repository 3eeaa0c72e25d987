// Splits addresses into scheme, host and port, and joins them again.
//
// Nothing is refused here, because options, endpoints and headers accept different texts and word their own
// errors. The results point into the text that was split. Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace rallypoint {

struct SchemeAndRest {
  std::optional<std::string_view> scheme;  ///< Not set if the text has no "://".
  std::string_view rest;
};
[[nodiscard]] SchemeAndRest split_scheme(std::string_view text);

struct HostAndPort {
  std::string_view host;                 ///< As it was written, so an IPv6 address has its brackets.
  std::optional<std::string_view> port;  ///< Not set if no colon ends the host.

  /// True if the host both begins and ends with a bracket.
  [[nodiscard]] bool has_brackets() const;
  /// The host without such a pair of brackets.
  [[nodiscard]] std::string_view bare_host() const;
  /// Not set unless the port is a decimal number from 0 to 65535.
  [[nodiscard]] std::optional<uint16_t> port_number() const;
};

/// Both rules give the same for HOST:PORT and [IPV6]:PORT.
enum class HostEnd : uint8_t {
  kLastColon,   ///< This suits a text that must have a port.
  kFirstColon,  ///< Colons within leading brackets do not count, so "[::1]" has no port.
};
/// `text` has no scheme.
[[nodiscard]] HostAndPort split_host_port(std::string_view text, HostEnd end = HostEnd::kLastColon);

/// Puts an IPv6 address into brackets.
[[nodiscard]] std::string join_host_port(const std::string& bare_host, const std::string& port);

}  // namespace rallypoint
