#include "server/clients/auth/admission.h"

#include <boost/beast/core/string.hpp>
#include <utility>

#include "raft/base/base64.h"
#include "raft/base/option_text.h"
#include "raft/base/reason.h"
#include "server/clients/auth/coarse_clock.h"
#include "server/clients/auth/crypto.h"

namespace rallypoint::server {
namespace {

/// Removes a scheme such as "Basic " if it is there. Its case does not matter (RFC 9110 11.1).
bool remove_scheme(std::string_view& credentials, std::string_view scheme) {
  if (!boost::beast::iequals(credentials.substr(0, scheme.size()), scheme)) return false;
  credentials = option_text::trim(credentials.substr(scheme.size()));
  return true;
}

Status check_permission(const auth::Policy& policy, auth::Caller caller, Permission permission) {
  switch (permission) {
    case Permission::kOpen:
      return Status::ok();
    case Permission::kAuthenticated:
    case Permission::kRun:
      return policy.check_authenticated(caller);
    case Permission::kUser:
    case Permission::kKeys:
      return policy.check_user(caller);
    case Permission::kRoot:
    case Permission::kOfMethod:
      break;
  }
  return policy.check_root(caller);
}

}  // namespace

Admission::Admission(Authenticator& authenticator, const Backend& backend, Requester& requester,
                     Permission permission, std::string_view credentials)
    : authenticator_(authenticator), backend_(backend), requester_(requester), permission_(permission) {
  if (!remove_scheme(credentials, "Basic ")) {
    remove_scheme(credentials, "Bearer ");
    token_ = credentials;
  } else if (!requester.is_from_foreign_page()) {
    const std::string pair = from_base64(std::string(option_text::trim(credentials))).value_or("");
    const size_t colon = pair.find(':');
    password_ = Password{pair.substr(0, colon), colon == std::string::npos ? "" : pair.substr(colon + 1)};
  }
  if (!authenticator.tokens.has_job_key()) return;
  lacks_job_token_ = !authenticator.tokens.admits_to_job(std::exchange(token_, {}));
  password_.reset();
}

std::string Admission::claimed_user() const {
  if (password_) return password_->user;
  return token_.empty() ? requester_.peer().common_name : "";
}

LoginAttempt Admission::attempt_of(const auth::User* user) const {
  return {requester_.peer().address, password_->user, password_->text,
          user != nullptr ? user->password_hash : std::string_view()};
}

bool Admission::may_lack_our_user(bool is_catching_up, const auth::Policy& policy) const {
  // An operator can still ask for the status of a member that cannot join.
  if (policy.enabled || permission_ == Permission::kAuthenticated || !is_catching_up) return false;
  return password_ || !token_.empty() || !requester_.peer().common_name.empty();
}

bool Admission::awaits_authentication(const auth::Policy& policy) const {
  // An operator can still ask for the status of a member that has no cluster.
  return (authenticator_.is_required || !backend_.knows_users()) && !policy.enabled &&
         permission_ != Permission::kAuthenticated;
}

auth::Caller Admission::identify(const auth::Policy& policy) const {
  if (!token_.empty() && policy.enabled)
    return authenticator_.tokens.verify(policy, token_, coarse_wall_time());
  if (!token_.empty() || requester_.is_from_foreign_page()) return auth::Caller::kAnonymous;
  return caller_of_certificate(policy, requester_.peer().common_name);
}

Status Admission::decide(const auth::Policy& policy, auth::Caller caller) {
  requester_.set_caller(caller);
  return check_permission(policy, caller, permission_);
}

bool Admission::try_at_once() {
  requester_.set_caller(auth::Caller::kAnonymous);
  if (permission_ == Permission::kOpen) return true;
  if (lacks_job_token_) return false;
  const bool is_catching_up = backend_.is_catching_up();
  const auth::Policy& policy = current_policy(backend_);
  if (may_lack_our_user(is_catching_up, policy) || awaits_authentication(policy)) return false;
  if (password_) {
    const auth::User* user = policy.find_user(password_->user);
    if (user == nullptr) return !policy.enabled;
    return authenticator_.passwords.is_known(attempt_of(user)) && decide(policy, user->login).is_ok();
  }
  // A token suggests that another member has enabled authentication already.
  if (!policy.enabled && !token_.empty() && !policy.users.empty()) return false;
  return decide(policy, identify(policy)).is_ok();
}

void Admission::begin(Call call) {
  call_ = call;
  requester_.submit(policy_barrier(call, kLoginBarrierTimeout));
}

std::optional<Status> Admission::on_reply(const Reply& reply) {
  if (lacks_job_token_)
    return Status(Code::kUnauthenticated,
                  "this member belongs to a training job, and needs the token of that job",
                  Reason::kJobTokenNeeded);
  const bool is_catching_up = backend_.is_catching_up();
  const auth::Policy& policy = current_policy(backend_);
  Status status = status_of(reply);
  if (awaits_authentication(policy))
    return status.is_ok() || checked_login_ ? Status::unavailable(kAuthenticationPending)
                                            : Status(Code::kUnavailable, status.message(), status.reason());
  if (checked_login_) {
    if (status.is_ok()) return confirm(decide(policy, *checked_login_));
    return policy.enabled ? confirm(std::move(status)) : Status::ok();
  }
  barrier_ = std::move(status);
  if (!barrier_.is_ok() && may_lack_our_user(is_catching_up, policy))
    return Status::unavailable(barrier_.message()).with_reason(barrier_.reason());
  if (password_) {
    const auth::User* user = policy.find_user(password_->user);
    checked_login_ = user != nullptr ? user->login : auth::Caller::kAnonymous;
    authenticator_.passwords.check(attempt_of(user), deliver_to(call_));
    return std::nullopt;
  }
  const auth::Caller caller = identify(policy);
  // A client without credentials must learn that it has to log in, which works without a quorum.
  return caller == auth::Caller::kAnonymous ? decide(policy, caller) : confirm(decide(policy, caller));
}

Status Admission::confirm(Status decision) const {
  if (decision.is_ok() || barrier_.is_ok()) return decision;
  return Status::unavailable(barrier_.message()).with_reason(barrier_.reason());
}

}  // namespace rallypoint::server
