// etcdserverpb.Auth: logins, users and roles.
//
// A change goes through the log, where the node checks it; a password is hashed before that. A question is
// answered from the member's policy after a barrier. A login writes nothing (server/clients/auth/tokens.h).

#include <algorithm>
#include <optional>

#include "raft/base/base64.h"
#include "server/clients/api/v3/handler.h"
#include "server/clients/api/v3/make.h"
#include "server/clients/auth/authenticator.h"
#include "server/clients/auth/coarse_clock.h"
#include "server/clients/auth/crypto.h"
#include "storage/auth/auth_command.pb.h"

namespace rallypoint::server::v3 {
namespace {

/// A check of a hash from a client may take a second, but not hours.
constexpr int kImportedHashCostMax = 14;

class AuthChangeHandler final : public UnaryHandler {
 public:
  AuthChangeHandler(Rpc& rpc, const V3Settings& settings, const google::protobuf::Descriptor& type)
      : UnaryHandler(rpc, settings), change_(*command_.add_changes()) {
    const google::protobuf::Descriptor& kinds = *rallypoint::pb::AuthChange::descriptor();
    for (int i = 0; i < kinds.field_count(); ++i)
      if (kinds.field(i)->message_type() == &type)
        request_ = rallypoint::pb::AuthChange::GetReflection()->MutableMessage(&change_, kinds.field(i));
    RALLY_CHECK(request_ != nullptr, "request", type.name());
  }

  void on_reply(Reply&& reply) override {
    const auto* hash = std::get_if<Bytes>(&reply.body);
    if (awaited_hash_ == nullptr || hash == nullptr) return UnaryHandler::on_reply(std::move(reply));
    *std::exchange(awaited_hash_, nullptr) = hash->to_string();
    propose();
  }

 private:
  void handle(std::string_view message) override {
    if (!parse(message, *request_)) return;
    request_->DiscardUnknownFields();
    if (change_.has_disable() && settings_.authenticator != nullptr)
      if (Status status = settings_.authenticator->check_disable(); !status.is_ok()) return fail(std::move(status));
    if (change_.has_user_change_password()) return replace_password(*change_.mutable_user_change_password());
    if (!change_.has_user_add()) return propose();
    etcdserverpb::AuthUserAddRequest& user = *change_.mutable_user_add();
    if (!user.options().no_password()) return replace_password(user);
    user.clear_password();
    user.clear_hashedpassword();
    propose();
  }

  /// Puts the hash in the place of the password, and then proposes.
  template <class Request>
  void replace_password(Request& request) {
    if (settings_.authenticator == nullptr) return fail(kAuthNotEnabled);
    if (request.name().empty()) return fail(kUserEmpty);
    PasswordWorker& passwords = settings_.authenticator->passwords;
    const std::string password = std::exchange(*request.mutable_password(), {});
    if (!password.empty() || request.hashedpassword().empty()) {
      awaited_hash_ = request.mutable_hashedpassword();
      return passwords.hash(rpc_.peer().address, password, deliver_to(rpc_.call()));
    }
    request.set_hashedpassword(from_base64(request.hashedpassword()).value_or(""));
    const int cost_max = std::max(kImportedHashCostMax, passwords.cost());
    const std::optional<int> cost = crypto::bcrypt_cost_of(request.hashedpassword());
    if (!cost || *cost > cost_max)
      return fail(Status::invalid_argument(
          "auth: hashedPassword must be a bcrypt hash in base64, with a cost of at most " +
          std::to_string(cost_max)));
    propose();
  }

  void propose() {
    submit_write(V3WriteKind::kAuth, command_.SerializeAsString(), crypto::random_bytes(auth::kSecretBytes));
  }

  rallypoint::pb::AuthCommand command_;
  rallypoint::pb::AuthChange& change_;
  google::protobuf::Message* request_ = nullptr;  ///< Inside change_.
  std::string* awaited_hash_ = nullptr;           ///< Inside change_, while the worker has the password.
};

template <class Request, class Response>
class AuthQuestionHandler final : public UnaryHandler {
 public:
  using Answer = Status (*)(const auth::Policy&, auth::Caller, const Request&, Response&);
  AuthQuestionHandler(Rpc& rpc, const V3Settings& settings, Answer fill)
      : UnaryHandler(rpc, settings), fill_(fill) {}

  void on_reply(Reply&& reply) override {
    const auto* header = std::get_if<Bytes>(&reply.body);
    if (header == nullptr) return UnaryHandler::on_reply(std::move(reply));
    Response response;
    response.mutable_header()->ParseFromArray(header->data(), static_cast<int>(header->size()));
    if (Status status = fill_(current_policy(rpc_.backend()), rpc_.caller(), request_, response);
        !status.is_ok())
      return finish(std::move(status));
    answer(response);
  }

 private:
  void handle(std::string_view message) override {
    if (parse(message, request_)) submit(policy_barrier(rpc_.call(), rpc_.time_left()));
  }

  const Answer fill_;
  Request request_;
};

template <class Request, class Response>
Made make_question(Rpc& rpc, const V3Settings& settings,
                   Status (*fill)(const auth::Policy&, auth::Caller, const Request&, Response&)) {
  return std::make_unique<AuthQuestionHandler<Request, Response>>(rpc, settings, fill);
}

Status get_auth_status(const auth::Policy& policy, auth::Caller, const etcdserverpb::AuthStatusRequest&,
                       etcdserverpb::AuthStatusResponse& response) {
  response.set_enabled(policy.enabled);
  response.set_authrevision(policy.revision);
  return Status::ok();
}

Status get_user(const auth::Policy& policy, auth::Caller caller,
                const etcdserverpb::AuthUserGetRequest& request,
                etcdserverpb::AuthUserGetResponse& response) {
  const auth::Principal* asker = policy.find(caller);
  const bool is_own = asker != nullptr && asker->user->name == request.name();
  RALLY_RETURN_IF_ERROR(is_own ? policy.check_user(caller) : policy.check_root(caller));
  const auth::User* user = policy.find_user(request.name());
  if (user == nullptr) return kUserNotFound;
  for (const std::string& role : user->roles) response.add_roles(role);
  return Status::ok();
}

Status list_users(const auth::Policy& policy, auth::Caller caller, const etcdserverpb::AuthUserListRequest&,
                  etcdserverpb::AuthUserListResponse& response) {
  RALLY_RETURN_IF_ERROR(policy.check_root(caller));
  for (const auto& [name, user] : policy.users) response.add_users(name);
  return Status::ok();
}

Status get_role(const auth::Policy& policy, auth::Caller caller,
                const etcdserverpb::AuthRoleGetRequest& request,
                etcdserverpb::AuthRoleGetResponse& response) {
  const auth::Principal* asker = policy.find(caller);
  const bool is_own = asker != nullptr && asker->user->roles.contains(request.role());
  RALLY_RETURN_IF_ERROR(is_own ? policy.check_user(caller) : policy.check_root(caller));
  const auth::Role* role = role_as_shown(policy, request.role());
  if (role == nullptr) return kRoleNotFound;
  for (const auto& [range, access] : role->permissions) {
    authpb::Permission& permission = *response.add_perm();
    permission.set_permtype(static_cast<authpb::Permission::Type>(access));
    permission.set_key(range.first);
    permission.set_range_end(range.second);
  }
  return Status::ok();
}

Status list_roles(const auth::Policy& policy, auth::Caller caller, const etcdserverpb::AuthRoleListRequest&,
                  etcdserverpb::AuthRoleListResponse& response) {
  RALLY_RETURN_IF_ERROR(policy.check_root(caller));
  for (const auto& [name, role] : policy.roles) response.add_roles(name);
  return Status::ok();
}

/// A barrier, then the check of the password, then the token.
class AuthenticateHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

  void on_reply(Reply&& reply) override {
    const bool is_catching_up = rpc_.backend().is_catching_up();  // First, because the policy is published before it.
    const auth::Policy& policy = current_policy(rpc_.backend());
    // Clients go on without a token after kAuthNotEnabled, so a member that may be behind must not say it.
    if (!policy.enabled && (is_catching_up || !policy.users.empty()) && !barrier_ && !status_of(reply).is_ok())
      return finish(Status::unavailable(status_of(reply).message()).with_reason(status_of(reply).reason()));
    if (!policy.enabled || settings_.authenticator == nullptr) return finish(kAuthNotEnabled);
    const auth::User* user = policy.find_user(name_);
    const std::string_view hash = user != nullptr ? user->password_hash : std::string_view();
    const auto* bytes = std::get_if<Bytes>(&reply.body);
    if (!barrier_) {
      barrier_ = status_of(reply);
      if (bytes != nullptr)
        response_.mutable_header()->ParseFromArray(bytes->data(), static_cast<int>(bytes->size()));
      return settings_.authenticator->passwords.check({rpc_.peer().address, name_, password_, hash},
                                                      deliver_to(rpc_.call()));
    }
    // Without the barrier, the password may be too new for this member.
    if (bytes == nullptr)
      return finish(barrier_->is_ok() ? status_of(reply) : Status::unavailable(barrier_->message()).with_reason(barrier_->reason()));
    // The password may have changed during the check.
    if (user == nullptr || bytes->view() != hash) return finish(kAuthFailed);
    const Result<std::string> token =
        settings_.authenticator->tokens.issue_for_login(policy, *user, coarse_wall_time());
    if (!token.is_ok()) return finish(token.status());
    if (!response_.has_header()) fill_header(*response_.mutable_header(), rpc_.backend().cluster_view());
    response_.set_token(*token);
    answer(response_);
  }

 private:
  void handle(std::string_view message) override {
    etcdserverpb::AuthenticateRequest request;
    if (!parse(message, request)) return;
    // Anybody may call this method, so a waiting call keeps no more than can matter.
    name_ = request.name().substr(0, auth::kNameBytesMax + 1);
    password_ = request.password().substr(0, crypto::kPasswordBytesMax);
    submit(policy_barrier(rpc_.call(), kLoginBarrierTimeout));
  }

  std::string name_;
  std::string password_;
  std::optional<Status> barrier_;  ///< Its result, once there is one.
  etcdserverpb::AuthenticateResponse response_;
};

}  // namespace

Made make_auth_change(Rpc& rpc, const V3Settings& settings, const google::protobuf::Descriptor& request) {
  return std::make_unique<AuthChangeHandler>(rpc, settings, request);
}
Made make_authenticate(Rpc& rpc, const V3Settings& settings) {
  return std::make_unique<AuthenticateHandler>(rpc, settings);
}
Made make_auth_status(Rpc& rpc, const V3Settings& settings) {
  return make_question(rpc, settings, get_auth_status);
}
Made make_user_get(Rpc& rpc, const V3Settings& settings) {
  return make_question(rpc, settings, get_user);
}
Made make_user_list(Rpc& rpc, const V3Settings& settings) {
  return make_question(rpc, settings, list_users);
}
Made make_role_get(Rpc& rpc, const V3Settings& settings) {
  return make_question(rpc, settings, get_role);
}
Made make_role_list(Rpc& rpc, const V3Settings& settings) {
  return make_question(rpc, settings, list_roles);
}

}  // namespace rallypoint::server::v3
