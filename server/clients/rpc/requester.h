// Requester: the sender of one RPC or HTTP request, and what such a request may demand of it.
// The transports implement it, and the gate (server/clients/api/gate.h) fills it in. The net loop's thread
// only.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <utility>

#include "server/clients/rpc/client_peer.h"
#include "server/common/protocol/api.h"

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

/// What a handler adds to the request's line in the audit log. See Requester::audit() and for_write().
class RequestAudit {
 public:
  virtual void add_object(std::string_view field, std::string_view value) = 0;
  virtual Call follow_write(Call call, bool may_wait) = 0;

 protected:
  ~RequestAudit() = default;
};

class Requester {
 public:
  [[nodiscard]] virtual const ClientPeer& peer() const { return kUnknownPeer; }
  [[nodiscard]] virtual Account account() const { return {}; }
  /// True if a browser sent the request for a page that is neither ours nor named by the option cors.
  /// Browsers add saved passwords and certificates to such requests without asking.
  [[nodiscard]] virtual bool is_from_foreign_page() const { return false; }
  /// Goes to the backend together with all other requests of this turn of the loop.
  virtual void submit(Request&& request) = 0;

  /// The transport puts it into each Call.
  [[nodiscard]] auth::Caller caller() const { return caller_; }
  void set_caller(auth::Caller caller) { caller_ = caller; }
  /// `observer` gets the gRPC code or the HTTP status. It is not called if the client goes first.
  void observe_result(std::function<void(int)> observer) { observer_ = std::move(observer); }

  /// It lasts until the result is reported.
  void set_audit(std::shared_ptr<RequestAudit> audit) { audit_ = std::move(audit); }
  /// Names something that the request concerns, and that the gate cannot see in its path or message.
  void audit(std::string_view field, std::string_view value) {
    if (audit_) audit_->add_object(field, value);
  }
  /// Returns the call with which a write must be submitted, so that the audit log learns its outcome even if
  /// the client goes first. The node then ignores a CancelCall, unless the write `may_wait` for other
  /// clients.
  Call for_write(Call call, bool may_wait = false) {
    return audit_ ? audit_->follow_write(call, may_wait) : call;
  }

 protected:
  ~Requester() = default;
  void report_result(int result) {
    audit_.reset();
    if (observer_) std::exchange(observer_, nullptr)(result);
  }

 private:
  auth::Caller caller_ = auth::Caller::kAnonymous;
  std::function<void(int)> observer_;
  std::shared_ptr<RequestAudit> audit_;
};

}  // namespace rallypoint::server
