// Requester: the sender of one RPC or HTTP request, and what such a request may demand of it.
// The transports implement it, and the gate (server/api/gate.h) fills it in. The net loop's thread only.
#pragma once

#include <cstdint>
#include <functional>
#include <string_view>
#include <utility>

#include "server/api/api.h"
#include "server/rpc/client_peer.h"

namespace rallypoint::server {

/// Who may use a method or a route while authentication is on.
enum class Permission : uint8_t {
  kOpen,           ///< Everybody.
  kAuthenticated,  ///< Every user, and every token of a run.
  kRun,            ///< The same, and the node checks the rights on the run that the request names.
  kUser,           ///< Every user.
  kKeys,           ///< The same, and the node checks the rights on the keys that the request names.
  kRoot,           ///< Users with the role root.
  kOfMethod,       ///< For the routes of the gateway: the RPC's own permission applies.
};

/// Of a request that has not come over a socket.
inline const ClientPeer kUnknownPeer;

class Requester {
 public:
  [[nodiscard]] virtual const ClientPeer& peer() const { return kUnknownPeer; }
  /// True if a browser sent the request for a page that the option cors does not name. Browsers add saved
  /// passwords and certificates to such requests without asking.
  [[nodiscard]] virtual bool is_from_foreign_page() const { return false; }
  /// Goes to the backend together with all other requests of this turn of the loop.
  virtual void submit(Request&& request) = 0;

  /// The transport puts it into each Call.
  [[nodiscard]] auth::Caller caller() const { return caller_; }
  void set_caller(auth::Caller caller) { caller_ = caller; }
  /// `observer` gets the gRPC code or the HTTP status. It is not called if the client goes first.
  void observe_result(std::function<void(int)> observer) { observer_ = std::move(observer); }

 protected:
  ~Requester() = default;
  void report_result(int result) {
    if (observer_) std::exchange(observer_, nullptr)(result);
  }

 private:
  auth::Caller caller_ = auth::Caller::kAnonymous;
  std::function<void(int)> observer_;
};

}  // namespace rallypoint::server
