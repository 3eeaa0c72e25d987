// Gate: the one place that every RPC and every HTTP request passes before its handler sees it.
//
// It identifies the caller (server/clients/auth/admission.h), enforces the Permission of the method or route,
// and writes the audit log. The node then checks the caller's rights on keys and runs, in log order; it also
// ends open streams whose rights are gone. While the member is not current, the gate refuses the calls of
// clients that can use another member (server/clients/api/v3/failover.h). A request that is admitted at once
// and not audited runs without a wrapper.
//
// The server owns the gate. It must be destroyed before the net loops, because its worker delivers to them.
#pragma once

#include <memory>
#include <string>

#include "server/clients/api/audit_log.h"
#include "server/clients/api/audited_request.h"
#include "server/clients/auth/admission.h"
#include "server/clients/rpc/router.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server {

struct Options;

class Gate {
 public:
  /// Fails if the options name a key or an audit log that cannot be used.
  static Result<std::unique_ptr<Gate>> make(const Options& options, const Backend& backend);

  /// These put the gate in front of everything in the table, which must be complete.
  void guard(RpcTable& table);
  void guard(Router& router);

  Authenticator& authenticator() { return authenticator_; }
  /// Null without the option audit-log.
  [[nodiscard]] const std::shared_ptr<AuditLog>& audit_log() const { return audit_log_; }

 private:
  class GuardedRpc;
  class GuardedRoute;
  class WaitingRequest;

  Gate(const Options& options, const Backend& backend, std::optional<JwtKey> jwt);
  /// Null without an audit log.
  std::shared_ptr<AuditedRequest> begin_audit(Requester& requester, std::string_view action);

  const Backend& backend_;
  const Duration request_timeout_;
  Authenticator authenticator_;
  std::shared_ptr<AuditLog> audit_log_;
  const std::shared_ptr<WriteFollower> writes_ = std::make_shared<WriteFollower>();
};

}  // namespace rallypoint::server
