// The service Tokens, which lists and revokes the tokens that users have passed on.
#include "server/clients/api/cluster/handlers.h"
#include "server/clients/api/v3/handler.h"
#include "server/clients/auth/crypto.h"
#include "storage/auth/auth_command.pb.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {
namespace {

constexpr V3Settings kTokenCallSettings;

class ListTokensHandler final : public v3::UnaryHandler {
 public:
  explicit ListTokensHandler(Rpc& rpc) : UnaryHandler(rpc, kTokenCallSettings) {}

 private:
  void handle(std::string_view message) override {
    auto request = std::make_unique<v1::ListTokensRequest>();
    if (parse(message, *request))
      submit_read(V3Read::Kind::kInspect, std::move(request), /*linearizable=*/true);
  }
};

class RevokeTokensHandler final : public v3::UnaryHandler {
 public:
  explicit RevokeTokensHandler(Rpc& rpc) : UnaryHandler(rpc, kTokenCallSettings) {}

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

std::unique_ptr<RpcHandler> make_handler(For<v1::ListTokensRequest>, Rpc& rpc, const RallySettings&) {
  return std::make_unique<ListTokensHandler>(rpc);
}

std::unique_ptr<RpcHandler> make_handler(For<v1::RevokeTokensRequest>, Rpc& rpc, const RallySettings&) {
  return std::make_unique<RevokeTokensHandler>(rpc);
}

}  // namespace rallypoint::server
