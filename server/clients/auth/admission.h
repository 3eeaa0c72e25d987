// Admission decides who sent one request, and whether that caller has the permission of its method or route.
//
//   try_at_once() --yes--> admitted
//        | no
//   begin() -> policy barrier -> bcrypt, for HTTP Basic -> admitted or refused
//
// The barrier comes before every refusal, because another member may just have added the user, issued the
// token or switched authentication off. It also comes before a member that is catching up ignores
// credentials, because it does not know yet whether authentication is on. The net loop's thread only.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "server/clients/auth/authenticator.h"
#include "server/clients/rpc/requester.h"

namespace rallypoint::server {

class Admission {
 public:
  /// `credentials` is a token, or the value of an Authorization field. It must live as long as the request.
  Admission(Authenticator& authenticator, const Backend& backend, Requester& requester, Permission permission,
            std::string_view credentials);

  /// True if the request is admitted. Like on_reply(), it sets the requester's caller.
  bool try_at_once();
  /// Replies to `call` must go to on_reply().
  void begin(Call call);
  /// Returns the decision, or nothing if another reply follows.
  std::optional<Status> on_reply(const Reply& reply);
  /// The client has gone between begin() and the decision.
  void cancel() { requester_.submit(CancelCall{call_}); }
  /// The user that the request claims to come from by a password or a certificate; empty for a token.
  [[nodiscard]] std::string claimed_user() const;

 private:
  struct Password {
    std::string user;
    std::string text;
  };
  [[nodiscard]] LoginAttempt attempt_of(const auth::User* user) const;
  /// `is_catching_up` must be read before `policy`, because the node publishes them in the opposite order.
  [[nodiscard]] bool may_lack_our_user(bool is_catching_up, const auth::Policy& policy) const;
  [[nodiscard]] bool awaits_authentication(const auth::Policy& policy) const;
  /// By the token or the certificate.
  [[nodiscard]] auth::Caller identify(const auth::Policy& policy) const;
  Status decide(const auth::Policy& policy, auth::Caller caller);
  /// Turns a refusal into Unavailable if the barrier has failed, so that the client tries another member.
  [[nodiscard]] Status confirm(Status decision) const;

  Authenticator& authenticator_;
  const Backend& backend_;
  Requester& requester_;
  const Permission permission_;
  std::string_view token_;
  std::optional<Password> password_;
  bool lacks_job_token_ = false;
  Call call_;
  Status barrier_;
  std::optional<auth::Caller> checked_login_;  ///< Set once the password is with the worker.
};

}  // namespace rallypoint::server
