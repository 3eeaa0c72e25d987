// Rendezvous.Token and the service Tokens. The node makes a principal for the caller and the run, and the
// member signs its id.
#include "server/clients/api/cluster/handlers.h"
#include "server/clients/api/v3/handler.h"
#include "server/clients/auth/authenticator.h"
#include "server/clients/auth/crypto.h"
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

}  // namespace

std::unique_ptr<RpcHandler> make_handler(For<v1::TokenRequest>, Rpc& rpc, const RallySettings& settings) {
  return std::make_unique<RunTokenHandler>(rpc, settings.tokens);
}

std::unique_ptr<RpcHandler> make_handler(For<v1::ListTokensRequest>, Rpc& rpc, const RallySettings&) {
  return std::make_unique<ListTokensHandler>(rpc);
}

std::unique_ptr<RpcHandler> make_handler(For<v1::RevokeTokensRequest>, Rpc& rpc, const RallySettings&) {
  return std::make_unique<RevokeTokensHandler>(rpc);
}

}  // namespace rallypoint::server
