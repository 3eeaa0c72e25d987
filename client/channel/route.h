// Route: an endpoint together with the TLS context that its connections use.
//
// All channels of a process with equal TLS options share one context. So the files are parsed once, and one
// channel resumes the TLS session of another. Any thread may call make_routes().
#pragma once

#include <boost/asio/ip/address.hpp>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "client/endpoint.h"
#include "client/net/tls_context.h"
#include "client/options.h"

namespace rallypoint::client {

struct Route {
  Endpoint endpoint;
  std::shared_ptr<net::TlsContext> tls;  ///< Null for plain connections.
  /// Where to connect. It is not set for a Unix socket, and for a name that must be looked up first.
  std::optional<boost::asio::ip::address> address = {};

  [[nodiscard]] bool needs_lookup() const { return !address && endpoint.unix_path.empty(); }
};

/// Returns one route for each endpoint. InvalidArgument names the endpoint or file that cannot be used.
/// `address` is ChannelOptions::address.
Result<std::vector<Route>> make_routes(const std::vector<std::string>& endpoints, const TlsOptions& tls,
                                       const std::string& address = {});

}  // namespace rallypoint::client
