// Our own client library under the same works: a channel per connection, all on the load's thread.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "client/options.h"
#include "tests/bench/v3_client.h"

namespace rallypoint::bench {

/// Connection i goes to endpoints[i % size]. Endpoints are "host:port". With `once`, calls carry idempotency keys,
/// as the writes of the typed API do.
std::unique_ptr<Client> make_own_client(const std::vector<std::string>& endpoints, size_t connections,
                                        const client::TlsOptions& tls, const client::Credentials& credentials, bool once);

}  // namespace rallypoint::bench
