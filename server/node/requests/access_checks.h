// Applies the access rules (server/state/access_rules.h) to the requests of server/common/protocol/api.h.
// Each check looks at the present state, and returns OK or the error for the client.
#pragma once

#include <string>

#include "server/common/protocol/api.h"
#include "server/node/requests/request_queues.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

/// A new kind of request does not compile until it has a rule here.
Status check_access(const Request& request, const StateMachine& machine);
/// Ids pass: their owners check the requests.
Status check_access(const WaitingRead& read, const StateMachine& machine);

/// The cancel_reason of a watcher that lacks a permission. etcd's clients compare this text.
std::string cancel_reason_of(const Status& refusal);

/// A change of the users and roles, after which open calls must be checked again.
struct PolicyChange {
  const auth::Policy& before;
  const auth::Policy& after;

  /// False if the caller certainly has all the rights that it had.
  [[nodiscard]] bool may_restrict(auth::Caller caller) const;
};

}  // namespace rallypoint::server
