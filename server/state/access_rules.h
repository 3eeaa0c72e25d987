// AccessRules: which rights each request needs. docs/reference/permissions.md has the same rules for users.
//
// It is a short-lived view of the state for one caller. The state machine asks it before it applies a
// command, so the rules for writes are replicated: a change needs a new cluster version. The node loop asks
// it before a read executes. Every check returns OK or Policy::refusal(). A request of an unknown kind needs
// the root role.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "server/common/protocol/v3_kinds.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

/// What a request of the service names in field 1, for which its caller needs rights. Empty if it is
/// malformed.
std::string run_named_by(std::string_view request);

class AccessRules {
 public:
  AccessRules(const StateMachine& machine, auth::Caller caller)
      : machine_(machine), policy_(machine.auth().policy()), caller_(caller) {}

  /// Commands other than writes come from members only, and pass.
  [[nodiscard]] Status check_command(const pb::Command& command) const;
  [[nodiscard]] Status check_v3_write(V3WriteKind kind, std::string_view request) const;
  [[nodiscard]] Status check(const etcdserverpb::RangeRequest& request) const;
  /// Checks the compares and both branches, at every depth.
  [[nodiscard]] Status check(const etcdserverpb::TxnRequest& request) const;
  [[nodiscard]] Status check(const etcdserverpb::LeaseTimeToLiveRequest& request) const;
  /// For attaching a key, renewing and revoking. Passes if the lease does not exist.
  [[nodiscard]] Status check_lease(int64_t id) const;

  [[nodiscard]] Status check(const v2::WriteRequest& request) const;
  [[nodiscard]] Status check(const v2::ReadRequest& request) const;
  [[nodiscard]] Status check(const v2::WatchRequest& request) const;

  /// For a call of the service. A list may pass, and must then be filtered.
  [[nodiscard]] Status check_rally(service::Kind kind, std::string_view request) const;

 private:
  [[nodiscard]] Status check(const etcdserverpb::PutRequest& request) const;
  [[nodiscard]] Status check(const etcdserverpb::DeleteRangeRequest& request) const;
  [[nodiscard]] Status check(const etcdserverpb::RequestOp& operation) const;
  [[nodiscard]] Status check(const etcdserverpb::LeaseRevokeRequest& request) const {
    return check_lease(request.id());
  }
  template <class Message>
  [[nodiscard]] Status parse_and_check(std::string_view request) const;
  [[nodiscard]] Status check_path(auth::Access access, const std::string& path, bool reaches_below) const;
  [[nodiscard]] Status allow_if(bool is_allowed) const {
    return is_allowed ? Status::ok() : policy_.refusal(caller_);
  }

  const StateMachine& machine_;
  const auth::Policy& policy_;
  auth::Caller caller_;
};

}  // namespace rallypoint::server
