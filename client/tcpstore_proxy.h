// TcpStoreProxy: the TCPStore protocol of PyTorch on a port of this machine, in front of the cluster's worker store.
// An agent opens it beside its workers and names it in MASTER_ADDR and MASTER_PORT: no rank hosts anything, and
// no member's death is seen by a worker, because its connection ends here and what it asked is asked again at another member.
//
// begin(attempt) is the fence: connections of another attempt are closed, and what they had asked is dropped.
//
// As the channel: its loop's thread only. Requests of one connection are served one after the other (client/store/tcpstore_session.h).
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "client/channel.h"
#include "raft/base/status.h"
#include "rendezvous/tcpstore/decoder.h"

namespace rallypoint::client {

class TcpStoreProxy {
 public:
  /// PyTorch's TORCH_TCPSTORE_TLS_{CERT,KEY,CA,PSK_FILE,PSK}. Set the first three, or one of the last two, or none for no TLS.
  struct Tls {
    std::string cert_file = {};
    std::string key_file = {};
    std::string ca_file = {};   ///< A worker needs a certificate from one of these CAs.
    std::string psk_file = {};  ///< A pre-shared key of 32 to 256 bytes.
    std::string psk = {};       ///< The key itself, in place of its file.
  };

  struct Settings {
    std::string run;
    uint16_t port = 0;  ///< 0 = a free one
    tcpstore::Dialect dialect = tcpstore::Dialect::kAuto;
    tcpstore::DecoderLimits limits;
    /// Told why a connection was ended from this side, if it was: the protocol has no word for it.
    std::function<void(const std::string& why)> on_refused;
    /// Where it listens: empty = loopback, "*" = all addresses of this machine, or one IP address.
    std::string host = {};
    Tls tls = {};
    /// What the clients write stays until it is cleared (StoreRequest.keep). Only for attempt 0.
    bool keep = false;
    /// Like on_refused, with the reason of the cluster's error, if there is one.
    std::function<void(const std::string& why, Reason reason)> on_refused_with_reason = {};
    /// If it is set, only machines that have knocked with this text are served (client/store/port_guard.h).
    std::string knock_secret = {};
  };

  /// Listens on IPv4, and on IPv6 if the machine has it; accepts after begin(). Unavailable: the port is taken.
  /// InvalidArgument: the host is no IP address, or the TLS settings cannot be used.
  static Result<std::unique_ptr<TcpStoreProxy>> listen(Channel& channel, Settings settings);
  ~TcpStoreProxy();
  TcpStoreProxy(const TcpStoreProxy&) = delete;
  TcpStoreProxy& operator=(const TcpStoreProxy&) = delete;

  [[nodiscard]] uint16_t port() const;
  /// From now on this attempt of the run is served (0 = the run's table that belongs to none).
  void begin(uint64_t attempt);
  /// Torch's client puts "/" before each key. For connections that come from now on, the port removes it, so that they
  /// share keys with callers of rallypoint.v1.Store.
  void use_bare_keys();
  /// Connections that come from now on lead to this port on loopback, where another store listens.
  void forward_to(uint16_t port);
  /// Closes all connections; new ones wait for the next begin().
  void end();
  [[nodiscard]] size_t connections() const;

 private:
  struct Parts;
  explicit TcpStoreProxy(std::shared_ptr<Parts> parts) : parts_(std::move(parts)) {}
  std::shared_ptr<Parts> parts_;
};

}  // namespace rallypoint::client
