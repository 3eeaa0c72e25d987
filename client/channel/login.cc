#include "client/channel/login.h"

#include <algorithm>
#include <utility>

#include "client/channel/local_agent.h"
#include "raft/base/option_text.h"
#include "raft/base/reason.h"
#include "rendezvous/rendezvous.pb.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::client {
namespace {

/// A member closes the connection if the headers of a call are much longer.
constexpr size_t kTokenBytesMax = 8192;

bool is_token_rejection(const Status& error) {
  return error.reason() == Reason::kInvalidAuthToken || error.reason() == Reason::kUserEmpty ||
         error.reason() == Reason::kOldAuthRevision;
}

}  // namespace

Status check_credentials(const Credentials& credentials) {
  if (credentials.user.empty() && !credentials.password.empty())
    return Status::invalid_argument("a password was given without a user; name the user too");
  const std::string_view token = option_text::trim(credentials.token);
  if (token.size() > kTokenBytesMax ||
      std::any_of(token.begin(), token.end(), [](char c) { return c < ' ' || c > '~'; }))
    return Status::invalid_argument("the token is damaged; it must be one line of at most " +
                                    std::to_string(kTokenBytesMax) + " ASCII characters");
  return Status::ok();
}

Login::Login(Owner& owner, Credentials credentials, bool has_certificate)
    : owner_(owner),
      credentials_(std::move(credentials)),
      options_error_(check_credentials(credentials_)),
      can_log_in_(!credentials_.user.empty() || (has_certificate && !credentials_.run.empty())),
      token_(option_text::trim(credentials_.token)),
      state_(can_log_in_ && token_.empty() ? State::kNeeded : State::kReady) {}

void Login::start() {
  if (state_ != State::kNeeded) return;
  state_ = State::kRunning;
  token_.clear();
  request_user_token();
}

bool Login::renew(Stamp used, const Status& error) {
  if (!can_log_in_ || error.is_ok()) return false;
  // Once authentication is enabled, a call without a token has only the rights of the certificate's name.
  const bool lacked_token = used.is_empty && error.code() == Code::kPermissionDenied;
  if (!lacked_token && !is_token_rejection(error)) return false;
  if (state_ == State::kReady && used.logins == logins_) state_ = State::kNeeded;
  return true;
}

bool Login::renew_for_job(Stamp used, const std::string& host, const std::string& port) {
  if (used.logins != logins_) return true;
  // An agent has brought its own key, and must not get that of another job.
  std::string key = credentials_.token.starts_with("key-") ? "" : ask_local_agent(host, port);
  if (key.empty() || key == token_) return false;
  token_ = std::move(key);
  ++logins_;
  return true;
}

template <class Response>
Status Login::take_token(const Status& status, const std::string& bytes) {
  // A server that lacks the method needs no such token.
  if (status.code() == Code::kUnimplemented || status.reason() == Reason::kAuthNotEnabled)
    return Status::ok();
  // Users or roles have changed during the login, so the next one can succeed.
  if (!credentials_.user.empty() && is_token_rejection(status)) return Status::unavailable(status.message());
  RALLY_RETURN_IF_ERROR(status);
  Response response;
  if (!response.ParseFromString(bytes)) return Status::internal("the answer to the login is malformed");
  token_ = response.token();
  return Status::ok();
}

void Login::request_user_token() {
  if (credentials_.user.empty()) return request_run_token();
  etcdserverpb::AuthenticateRequest request;
  request.set_name(credentials_.user);
  request.set_password(credentials_.password);
  auto on_answer = [this](const Status& status, const std::string& bytes) {
    const Status taken = take_token<etcdserverpb::AuthenticateResponse>(status, bytes);
    if (token_.empty() || credentials_.run.empty()) return end(taken);
    request_run_token();
  };
  owner_.send_login_call("/etcdserverpb.Auth/Authenticate", request.SerializeAsString(), on_answer);
}

void Login::request_run_token() {
  v1::TokenRequest request;
  request.set_run(credentials_.run);
  auto on_answer = [this](const Status& status, const std::string& bytes) {
    end(take_token<v1::TokenResponse>(status, bytes));
  };
  owner_.send_login_call("/rallypoint.v1.Rendezvous/Token", request.SerializeAsString(), on_answer);
}

void Login::end(const Status& status) {
  ++logins_;
  state_ = status.is_ok() ? State::kReady : State::kNeeded;
  owner_.on_login_ended(status);
}

}  // namespace rallypoint::client
