// GrpcListener: serves unary gRPC calls on a port of 127.0.0.1, over HTTP/2 without TLS. It is for programs
// on this machine that speak a protocol of their own (client/lighthouse/lighthouse_port.h).
//
// Only the thread that runs the loop may use it.
#pragma once

#include <boost/asio/io_context.hpp>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::client {

class GrpcListener {
 public:
  /// A further connection is closed at once.
  static constexpr size_t kConnectionsMax = 2048;
  /// Of one connection. A client that wants more waits.
  static constexpr uint32_t kCallsMax = 32;
  /// A longer request ends with ResourceExhausted.
  static constexpr size_t kRequestBytesMax = 128 << 10;

  struct Request {
    std::string method;  ///< such as "/torchft.LighthouseService/Quorum"
    std::string message;
    std::optional<Duration> timeout;
  };
  /// Ends the call. It does nothing if the call has ended.
  using Respond = std::function<void(const Status& status, std::string_view message)>;
  /// Starts a call, which it may end at once. Returns what to do if the client leaves first, or null.
  using Handler = std::function<std::function<void()>(Request request, Respond respond)>;

  /// With port 0 it takes a free one. Unavailable if the port is taken.
  static Result<std::unique_ptr<GrpcListener>> listen(boost::asio::io_context& loop, uint16_t port,
                                                      Handler handler);
  /// Closes all connections, and cancels their calls.
  ~GrpcListener();
  GrpcListener(const GrpcListener&) = delete;
  GrpcListener& operator=(const GrpcListener&) = delete;

  [[nodiscard]] uint16_t port() const;

 private:
  struct Acceptor;
  class Peer;
  explicit GrpcListener(std::shared_ptr<Acceptor> acceptor) : acceptor_(std::move(acceptor)) {}
  std::shared_ptr<Acceptor> acceptor_;
};

}  // namespace rallypoint::client
