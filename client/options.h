// The options for security and diagnostics that the light API (client/light/client.h) and the full API
// (client/channel.h) share. They are plain values and need only the standard library.
#pragma once

#include <compare>
#include <functional>
#include <string>

namespace rallypoint::client {

/// An https:// endpoint always uses TLS, and an http:// endpoint never does. An endpoint without a scheme
/// uses TLS if any of these fields is set. The files are in PEM format.
struct TlsOptions {
  /// The CAs that may sign a member's certificate. By default, the system's CAs may.
  std::string ca_file = {};
  /// The client's certificate and its private key, for mutual TLS. Changed files apply to new connections.
  std::string cert_file = {};
  std::string key_file = {};
  /// The name that a member's certificate must have. By default, it is the endpoint's host.
  std::string server_name = {};
  /// Accepts any certificate, so anyone on the path can pose as a member.
  bool insecure_skip_verify = false;
  /// If this is false, every connection makes a full handshake.
  bool resume_sessions = true;

  auto operator<=>(const TlsOptions&) const = default;
};

/// Without credentials, the cluster takes the user's name from the client's certificate, if there is one.
struct Credentials {
  /// The client logs in before its first call, and again whenever the cluster rejects its token. This also
  /// works while authentication is disabled.
  std::string user = {};
  std::string password = {};
  /// A token that was issued earlier, such as a worker's run token. It can be renewed only if `user` is set.
  std::string token = {};
  /// If it is set, the client exchanges its login or certificate for a token that is valid only for this run,
  /// its job and its worker store, and that lasts as long as the run.
  std::string run = {};
};

enum class LogLevel { kDebug, kInfo, kWarning };

enum class ConnectionState {
  kIdle,        ///< No call has needed a connection yet.
  kConnecting,  ///< Calls wait for a connection.
  kConnected,
  kDisconnected,  ///< The connection has ended, or every endpoint has failed. Waiting calls keep trying.
};

struct ConnectionEvent {
  ConnectionState state = ConnectionState::kIdle;
  std::string endpoint = {};  ///< The member, if the state is kConnected.
  std::string reason = {};    ///< The cause, if the state is kDisconnected.
};

/// Hooks are called in the order of their events, and never inside a call of the library. They must not
/// throw. A Channel calls them on its loop. A Client calls them on its callback thread, where they may use
/// the client.
struct Hooks {
  /// Receives a line for each connection, retry and login. No line contains a password, token or value.
  std::function<void(LogLevel level, const std::string& line)> on_log = {};
  std::function<void(const ConnectionEvent& event)> on_connection = {};
};

}  // namespace rallypoint::client
