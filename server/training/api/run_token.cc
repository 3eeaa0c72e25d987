// Rendezvous.Token. The node makes a principal for the caller and the run, and the member signs its id.
#include "rendezvous/methods.h"
#include "server/clients/api/v3/handler.h"
#include "server/clients/auth/authenticator.h"
#include "server/clients/auth/crypto.h"
#include "server/training/api/services.h"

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
    if (tokens_ != nullptr && tokens_->has_job_key()) response.set_token(tokens_->job_token());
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

}  // namespace

std::unique_ptr<RpcHandler> make_run_token_handler(Rpc& rpc, const Tokens* tokens) {
  return std::make_unique<RunTokenHandler>(rpc, tokens);
}

}  // namespace rallypoint::server
