// MemberTls has the TLS contexts of a member's ports. A context is null if the options do not ask for it.
#pragma once

#include <memory>

#include "client/net/tls_context.h"
#include "raft/base/status.h"

namespace rallypoint::server {

struct Options;

struct MemberTls {
  std::shared_ptr<net::TlsContext> clients;  ///< It also serves the metrics ports.
  std::shared_ptr<net::TlsContext> tcpstore;
  std::shared_ptr<net::TlsContext> from_peers;
  std::shared_ptr<net::TlsContext> to_peers;
  /// A peer must connect from a host that its certificate names.
  bool checks_peer_addresses = false;
};

/// Loads the files, after it has made the self-signed certificates that the options ask for.
Result<MemberTls> load_member_tls(const Options& options);

}  // namespace rallypoint::server
