// Handshaker runs TLS handshakes on threads of its own. A handshake takes as much CPU as a hundred requests,
// so thousands of clients that reconnect at once would otherwise delay heartbeats.
//
// An event loop hands a socket over and gets a stream or an error back. server/common/tls/handshake_loop.h
// has the bounds. One thread calls run(). The threads start with the first call, so a member without TLS has
// none.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "client/net/stream.h"
#include "raft/base/status.h"

namespace rallypoint::server {

class HandshakeLoop;

struct HandshakeRules {
  std::shared_ptr<net::TlsContext> context;
  /// For an outgoing connection, these name the server. The host is empty for an accepted one.
  std::string host;
  uint16_t port = 0;
  /// A client that does not begin with TLS gets a plain stream.
  bool allows_plain = false;
  /// The client must connect from one of the hosts that its certificate names.
  bool checks_address = false;
};

class Handshaker {
 public:
  struct Settings {
    unsigned threads = 1;
    /// With more unfinished handshakes, the oldest one fails.
    size_t pending_max = 16384;
  };
  using Done = std::function<void(Result<net::Stream>)>;

  explicit Handshaker(Settings settings);
  /// Destroy it before the loops of the sockets.
  ~Handshaker();

  /// The loop of `socket` calls `done` later. The failures of accepted connections are logged here.
  void run(net::Stream::Socket socket, HandshakeRules rules, Done done);
  /// Closes the unfinished connections without calling `done`.
  void stop();

 private:
  const Settings settings_;
  std::vector<std::unique_ptr<HandshakeLoop>> loops_;
  size_t next_loop_ = 0;
};

/// Returns the other side's IP address, "unix://PATH", or an empty string if the connection is gone.
std::string remote_address_of(net::Stream::Socket& socket);

}  // namespace rallypoint::server
