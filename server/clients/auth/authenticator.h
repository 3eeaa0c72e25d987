// Authenticator: what a member needs to find out who a client is. All net loops share it.
// The functions below it connect authentication to the node (server/common/protocol/api.h).
#pragma once

#include <memory>
#include <optional>
#include <string_view>
#include <utility>

#include "server/clients/auth/password_worker.h"
#include "server/clients/auth/tokens.h"
#include "server/common/protocol/api.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {

struct Authenticator {
  Authenticator(const ClusterId& cluster_id, Duration token_ttl, std::optional<JwtKey> jwt, int bcrypt_cost)
      : tokens(cluster_id, token_ttl, std::move(jwt)), passwords(bcrypt_cost) {}

  /// Every way to disable authentication asks this first.
  [[nodiscard]] Status check_disable() const {
    if (!is_required) return Status::ok();
    return Status::failed_precondition(
        "rallypoint: --root-password-file or a ROOT_PASSWORD variable keeps authentication on; "
        "restart all members without it first");
  }

  Tokens tokens;
  PasswordWorker passwords;
  bool is_required = false;  ///< The options ask for authentication, so nothing is served while it is off.
};

inline constexpr const char* kAuthenticationPending =
    "this member serves no client until it has enabled authentication, as --root-password-file or a "
    "ROOT_PASSWORD variable asks";

/// The users and roles that this member has applied. It takes no lock unless they have changed.
/// The reference is valid until the thread's next call.
const auth::Policy& current_policy(const Backend& backend);

/// The caller that a verified certificate with this name stands for. An empty name is anonymous.
auth::Caller caller_of_certificate(const auth::Policy& policy, std::string_view common_name);

/// Null if there is no such role. The role root is shown with all keys, whatever was granted to it.
const auth::Role* role_as_shown(const auth::Policy& policy, std::string_view name);

/// How long a login waits for the cluster's newest users. After that the member uses its own, so that an
/// operator can still ask for its status when there is no quorum.
inline constexpr Duration kLoginBarrierTimeout = Duration::seconds(1);

/// After the reply to this request, current_policy() has every change that was acknowledged before it.
inline V3Read policy_barrier(Call call, Duration timeout) {
  return {call, V3Read::Kind::kAuthBarrier, nullptr, true, timeout};
}

/// Delivers the result of a password job to `call`, as Bytes or as a Status.
PasswordJob::Done deliver_to(Call call);

/// OK unless the reply is an error.
inline Status status_of(const Reply& reply) {
  const auto* status = std::get_if<Status>(&reply.body);
  return status != nullptr ? *status : Status::ok();
}

}  // namespace rallypoint::server
