// Route: an endpoint together with the TLS context that its connections use.
//
// All channels of a process with equal TLS options share one context. So the files are parsed once, and one
// channel resumes the TLS session of another. Any thread may call make_routes().
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "client/endpoint.h"
#include "client/net/tls_context.h"
#include "client/options.h"

namespace rallypoint::client {

struct Route {
  Endpoint endpoint;
  std::shared_ptr<net::TlsContext> tls;  ///< Null for plain connections.
};

/// Returns one route for each endpoint. InvalidArgument names the endpoint or file that cannot be used.
Result<std::vector<Route>> make_routes(const std::vector<std::string>& endpoints, const TlsOptions& tls);

}  // namespace rallypoint::client
