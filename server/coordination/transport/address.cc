#include "server/coordination/transport/address.h"

#include "raft/base/host_port.h"

namespace rallypoint::server {

using boost::asio::ip::tcp;

Result<SplitAddress> split_address(const std::string& text) {
  const auto bad = [&](const char* why) {
    return Status::invalid_argument("address '" + text + "' " + why + "; expected host:port or [ipv6]:port");
  };
  const HostAndPort parts = split_host_port(text);
  if (!parts.port) return bad("has no port");
  const std::optional<uint16_t> port = parts.port_number();
  if (!port) return bad("has a port that is no number below 65536");
  if (!parts.has_brackets()) {
    if (parts.host.starts_with('[')) return bad("has an unclosed bracket");
    if (parts.host.find(':') != std::string_view::npos) return bad("has an IPv6 address without brackets");
  }
  return SplitAddress{std::string(parts.bare_host()), *port};
}

std::optional<tcp::endpoint> numeric_endpoint(const SplitAddress& address) {
  if (address.host.empty()) return tcp::endpoint(tcp::v4(), address.port);
  boost::system::error_code error;
  const auto ip = boost::asio::ip::make_address(address.host, error);
  if (error) return std::nullopt;
  return tcp::endpoint(ip, address.port);
}

std::string to_text(const tcp::endpoint& endpoint) {
  return join_host_port(endpoint.address().to_string(), std::to_string(endpoint.port()));
}

std::string without_tls(const std::string& address) {
  const auto [scheme, rest] = split_scheme(address);
  if (scheme == "https") return std::string(rest);
  return scheme == "unixs" ? "unix://" + std::string(rest) : address;
}

Result<HandshakeRules> rules_for_dialing(const std::string& address, const MemberTls& tls) {
  const std::string plain = without_tls(address);
  if (plain == address) return HandshakeRules();
  if (!tls.to_peers) return Status::failed_precondition("it uses TLS, so set --peer-cert-file, --peer-key-file and --peer-trusted-ca-file");
  if (plain.starts_with("unix://")) return HandshakeRules{tls.to_peers, "localhost"};
  const Result<SplitAddress> split = split_address(plain);
  if (!split.is_ok()) return split.status();
  return HandshakeRules{tls.to_peers, split->host.empty() ? "localhost" : split->host, split->port};
}

}  // namespace rallypoint::server
