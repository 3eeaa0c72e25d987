#include "server/api/rally/run_token.h"

#include "rendezvous/run/run_request.h"
#include "rendezvous/tokens.pb.h"
#include "server/api/v3/handler.h"
#include "server/auth/authenticator.h"
#include "server/auth/crypto.h"
#include "storage/auth/auth_command.pb.h"

namespace rallypoint::server {
namespace {

constexpr V3Settings kRunTokenSettings;

class RunTokenHandler final : public v3::UnaryHandler {
 public:
  RunTokenHandler(Rpc& rpc, const Tokens* tokens) : UnaryHandler(rpc, kRunTokenSettings), tokens_(tokens) {}

  void on_reply(Reply&& reply) override {
    const auto* bytes = std::get_if<Bytes>(&reply.body);
    if (bytes == nullptr) return UnaryHandler::on_reply(std::move(reply));
    v1::TokenResponse response;
    response.ParseFromArray(bytes->data(), static_cast<int>(bytes->size()));
    if (response.id() != 0 && tokens_ != nullptr)
      response.set_token(tokens_->issue_for_run(current_policy(rpc_.backend()), auth::Caller{response.id()}));
    answer(response);
  }

 private:
  void handle(std::string_view message) override {
    v1::TokenRequest request;
    if (!parse(message, request)) return;
    request.DiscardUnknownFields();
    // Every run that can be described can have a token.
    v1::DescribeRequest description;
    description.set_run(request.run());
    if (Status status = rendezvous::validate(description); !status.is_ok()) return fail(std::move(status));
    submit_write(V3WriteKind::kRunToken, request.SerializeAsString(),
                 crypto::random_bytes(auth::kSecretBytes));
  }

  const Tokens* const tokens_;
};

class ListTokensHandler final : public v3::UnaryHandler {
 public:
  explicit ListTokensHandler(Rpc& rpc) : UnaryHandler(rpc, kRunTokenSettings) {}

 private:
  void handle(std::string_view message) override {
    auto request = std::make_unique<v1::ListTokensRequest>();
    if (parse(message, *request))
      submit_read(V3Read::Kind::kInspect, std::move(request), /*linearizable=*/true);
  }
};

class RevokeTokensHandler final : public v3::UnaryHandler {
 public:
  explicit RevokeTokensHandler(Rpc& rpc) : UnaryHandler(rpc, kRunTokenSettings) {}

  void on_reply(Reply&& reply) override {
    if (std::holds_alternative<Bytes>(reply.body)) return answer(v1::RevokeTokensResponse());
    UnaryHandler::on_reply(std::move(reply));
  }

 private:
  void handle(std::string_view message) override {
    v1::RevokeTokensRequest request;
    if (!parse(message, request)) return;
    rallypoint::pb::AuthCommand command;
    rallypoint::pb::RevokeRunTokens& revoke = *command.add_changes()->mutable_revoke_run_tokens();
    revoke.set_run(request.run());
    revoke.set_user(request.user());
    revoke.set_id(request.id());
    submit_write(V3WriteKind::kAuth, command.SerializeAsString(), crypto::random_bytes(auth::kSecretBytes));
  }
};

template <class Handler, class Request, class Response>
RpcMethod root_token_method(std::string_view path, std::string_view gateway_path) {
  RpcMethod method(Permission::kRoot);
  method.path = path;
  method.gateway_paths = {gateway_path};
  method.request = Request::descriptor();
  method.response = Response::descriptor();
  method.make = [](Rpc& rpc) { return std::make_unique<Handler>(rpc); };
  return method;
}

}  // namespace

void add_token_methods(RpcTable& table) {
  table.add(root_token_method<ListTokensHandler, v1::ListTokensRequest, v1::ListTokensResponse>(
      "/rallypoint.v1.Tokens/List", "/tokens/list"));
  table.add(root_token_method<RevokeTokensHandler, v1::RevokeTokensRequest, v1::RevokeTokensResponse>(
      "/rallypoint.v1.Tokens/Revoke", "/tokens/revoke"));
}

RpcMethod run_token_method(Permission permission, const Tokens* tokens) {
  RpcMethod method(permission);
  method.path = "/rallypoint.v1.Rendezvous/Token";
  method.gateway_paths = {"/rendezvous/token"};
  method.request = v1::TokenRequest::descriptor();
  method.response = v1::TokenResponse::descriptor();
  method.make = [tokens](Rpc& rpc) { return std::make_unique<RunTokenHandler>(rpc, tokens); };
  return method;
}

}  // namespace rallypoint::server
