// ClientPeer says who is at the other end of a client's connection. It does not change while that is open.
// ClientMeter counts one call of that client among the busiest ones (server/clients/rpc/client_table.h).
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "client/net/tls_context.h"
#include "storage/auth/caller.h"

namespace rallypoint::server {

class ClientTable;

struct ClientPeer {
  /// The IP address without a port, or "unix://PATH".
  std::string address;
  /// The name in the client's verified certificate. As in etcd, it is empty without --client-cert-auth.
  std::string common_name;
  ClientTable* table = nullptr;  ///< That of the connection's net loop. If it is null, nothing is counted.
  uint64_t address_hash = 0;
  /// The net loop closes the connection at its next tick after the client's certificate was revoked.
  std::shared_ptr<const net::RevocableChain> chain;

  [[nodiscard]] bool is_revoked() const { return chain && chain->is_revoked; }
  /// Sets `table` and `address_hash`. `address` must be set.
  void count_in(ClientTable& clients);
};

/// A request is counted with its first response or its end, because only then its caller is surely known.
class ClientMeter {
 public:
  ClientMeter() = default;
  /// See ClientName::method.
  explicit ClientMeter(std::string_view method) : method_(method) {}

  void add_request(size_t bytes) {
    ++calls_;
    request_bytes_ += bytes;
  }
  /// Counts the response, and the requests since the last call.
  void flush(const ClientPeer& peer, auth::Caller caller, size_t response_bytes = 0);

 private:
  std::string_view method_;
  uint64_t calls_ = 0, request_bytes_ = 0;
};

}  // namespace rallypoint::server
