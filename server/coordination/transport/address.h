// "host:port" texts <-> endpoints. Pure but for the types.
#pragma once

#include <boost/asio/ip/tcp.hpp>

#include <optional>
#include <string>

#include "raft/base/status.h"
#include "server/common/tls/handshaker.h"
#include "server/common/tls/member_tls.h"

namespace rallypoint::server {

struct SplitAddress {
  std::string host;  ///< without brackets; empty = any
  uint16_t port = 0;
};
/// Splits "host:port"; an IPv6 address must stand in brackets.
Result<SplitAddress> split_address(const std::string& text);
/// The endpoint, if the host is an address and not a name.
std::optional<boost::asio::ip::tcp::endpoint> numeric_endpoint(const SplitAddress& address);
std::string to_text(const boost::asio::ip::tcp::endpoint& endpoint);

/// Turns "https://host:port" into "host:port", and "unixs://PATH" into "unix://PATH". Others stay as they are.
std::string without_tls(const std::string& address);
/// Says how to secure a connection to `address`. The result has no context if the address is plain.
Result<HandshakeRules> rules_for_dialing(const std::string& address, const MemberTls& tls);

}  // namespace rallypoint::server
