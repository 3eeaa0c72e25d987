// Login: obtains and renews the token that a channel sends with its calls.
//
//   kNeeded --start()--> kRunning --success--> kReady
//      ^                    |                    |
//      +------failure-------+-------renew()------+
//
// A login calls Authenticate if there is a user, and then Rendezvous/Token if there is a run. While
// authentication is disabled, it succeeds with an empty token. Tokens are renewed when a member rejects them,
// so the client needs to know neither their format nor their lifetime. The Dispatcher owns it.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "client/channel.h"

namespace rallypoint::client {

/// Returns InvalidArgument for credentials that cannot be sent.
Status check_credentials(const Credentials& credentials);

class Login {
 public:
  class Owner {
   public:
    /// Sends a call with token(), although the login is not ready.
    virtual void send_login_call(std::string_view method, std::string request, Channel::Done done) = 0;
    virtual void on_login_ended(const Status& status) = 0;

   protected:
    ~Owner() = default;
  };

  /// Identifies a token, so that many rejections of the same one cause only one login.
  struct Stamp {
    uint64_t logins = 0;
    bool is_empty = true;
  };

  /// `has_certificate`: the cluster may know the client without a password.
  Login(Owner& owner, Credentials credentials, bool has_certificate);

  [[nodiscard]] const Credentials& credentials() const { return credentials_; }
  [[nodiscard]] const Status& options_error() const { return options_error_; }
  [[nodiscard]] bool is_ready() const { return state_ == State::kReady; }
  [[nodiscard]] const std::string& token() const { return token_; }
  [[nodiscard]] Stamp stamp() const { return {logins_, token_.empty()}; }

  /// Does nothing unless a login is needed.
  void start();
  /// Returns true if a newer token than `used` can cure the error. It then discards `used`.
  bool renew(Stamp used, const Status& error);
  /// The same for a rejection by the embedded member at this endpoint (client/channel/local_agent.h).
  bool renew_for_job(Stamp used, const std::string& host, const std::string& port);

 private:
  enum class State { kNeeded, kRunning, kReady };

  void request_user_token();
  void request_run_token();
  template <class Response>
  Status take_token(const Status& status, const std::string& bytes);
  void end(const Status& status);

  Owner& owner_;
  const Credentials credentials_;
  const Status options_error_;
  const bool can_log_in_;
  std::string token_;
  State state_;
  uint64_t logins_ = 0;
};

}  // namespace rallypoint::client
