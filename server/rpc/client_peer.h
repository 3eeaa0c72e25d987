// ClientPeer says who is at the other end of a client's connection. It does not change while that is open.
#pragma once

#include <string>

namespace rallypoint::server {

struct ClientPeer {
  /// The IP address without a port, or "unix://PATH".
  std::string address;
  /// The name in the client's verified certificate. As in etcd, it is empty without --client-cert-auth.
  std::string common_name;
};

}  // namespace rallypoint::server
