#include "server/clients/api/v2_auth.h"

#include <boost/url/pct_string_view.hpp>
#include <optional>
#include <utility>

#include "raft/base/json_string.h"
#include "raft/base/reason.h"
#include "server/clients/api/text.h"
#include "server/clients/api/v2_auth_forms.h"
#include "server/clients/api/v3/gateway.h"
#include "server/clients/auth/authenticator.h"
#include "server/clients/auth/crypto.h"
#include "server/common/protocol/errors.h"
#include "server/common/protocol/v2_json.h"

namespace rallypoint::server {
namespace {

void respond_auth_json(Responder& responder, int status, std::string_view body, uint64_t cluster_id) {
  const std::string id = to_hex(cluster_id);
  ResponseHead head(status, "application/json");
  head.add("X-Etcd-Cluster-Id", id);
  if (status == 401) head.add("WWW-Authenticate", R"(Basic realm="rallypoint", charset="UTF-8")");
  responder.respond(head, body);
}

std::optional<v2_auth::Target> parse_auth_target(std::string_view path) {
  using enum v2_auth::Target::Kind;
  path.remove_prefix(std::string_view("/v2/auth").size());
  if (path == "/enable") return v2_auth::Target{kSwitch, ""};
  const std::string_view collection = path.substr(0, path.find('/', 1));
  if (collection != "/users" && collection != "/roles") return std::nullopt;
  const auto name =
      boost::urls::make_pct_string_view(path.substr(std::min(path.size(), collection.size() + 1)));
  if (!name) return std::nullopt;
  return v2_auth::Target{collection == "/users" ? kUser : kRole, name->decode()};
}

class V2AuthExchange final : public Exchange {
 public:
  V2AuthExchange(const Backend& backend, Authenticator& authenticator, const HttpRequest& request,
                 v2_auth::Target target, Responder& responder)
      : backend_(backend),
        authenticator_(authenticator),
        request_(request),
        target_(std::move(target)),
        responder_(responder) {}

  void start() {
    call_ = responder_.new_call();
    responder_.submit(policy_barrier(call_, Duration()));
  }
  void on_reply(Reply&& reply) override {
    Status status = status_of(reply);
    if (status.is_ok()) status = advance(std::get<Bytes>(reply.body));
    if (!status.is_ok()) respond_v2_refusal(responder_, status, backend_.cluster_id());
  }
  void on_gone() override { responder_.submit(CancelCall{call_}); }

 private:
  enum class Awaited : uint8_t { kBarrier, kHash, kCommand };

  Status advance(const Bytes& answer) {
    const auth::Policy& policy = current_policy(backend_);
    if (awaited_ == Awaited::kCommand) return respond(policy);
    if (awaited_ == Awaited::kHash) {
      plan_.set_hash(answer.to_string());
      return propose();
    }
    if (!request_.is_get() || target_.kind != v2_auth::Target::Kind::kSwitch)
      RALLY_RETURN_IF_ERROR(policy.check_root(call_.caller));
    if (request_.is_get()) return respond(policy);
    Status planned = request_.method == "PUT" ? plan_put(policy, target_, request_.body, plan_)
                                              : plan_delete(policy, target_, plan_);
    for (const auto& [field, value] : plan_.audited) responder_.audit(field, value);
    if (!planned.is_ok()) return planned;
    if (request_.method != "PUT" && target_.kind == v2_auth::Target::Kind::kSwitch)
      RALLY_RETURN_IF_ERROR(authenticator_.check_disable());
    if (!plan_.password) return propose();
    awaited_ = Awaited::kHash;
    authenticator_.passwords.hash(responder_.peer().address, *plan_.password, deliver_to(call_));
    return Status::ok();
  }

  Status propose() {
    awaited_ = Awaited::kCommand;
    responder_.submit(V3Write{.call = responder_.for_write(call_),
                              .kind = V3WriteKind::kAuth,
                              .message = Bytes(plan_.command.SerializeAsString()),
                              .secret = crypto::random_bytes(auth::kSecretBytes)});
    return Status::ok();
  }

  Status respond(const auth::Policy& policy) {
    const Result<std::string> body = request_.method == "DELETE" ? std::string() : describe(policy, target_);
    if (body.is_ok()) respond_auth_json(responder_, plan_.creates ? 201 : 200, *body, backend_.cluster_id());
    return body.status();
  }

  const Backend& backend_;
  Authenticator& authenticator_;
  const HttpRequest request_;
  const v2_auth::Target target_;
  Responder& responder_;
  Call call_;
  Awaited awaited_ = Awaited::kBarrier;
  v2_auth::Plan plan_;
};

}  // namespace

void V2AuthHandler::handle(const HttpRequest& request, Responder& responder) const {
  std::optional<v2_auth::Target> target = parse_auth_target(request.path);
  if (!target) return respond_text(responder, 404, "404 page not found\n");
  const bool is_list = target->kind != v2_auth::Target::Kind::kSwitch && target->name.empty();
  if (!request.is_get() && (is_list || (request.method != "PUT" && request.method != "DELETE")))
    return respond_method_not_allowed(responder, is_list ? "GET" : "GET,PUT,DELETE");
  auto exchange =
      std::make_unique<V2AuthExchange>(backend_, authenticator_, request, std::move(*target), responder);
  V2AuthExchange& kept = *exchange;
  responder.keep(std::move(exchange));
  kept.start();
}

bool is_auth_refusal(const Status& status) {
  return status.code() == Code::kPermissionDenied || status.code() == Code::kUnauthenticated ||
         status.reason() == Reason::kUserEmpty || status.reason() == Reason::kAuthFailed;
}

v2::Error insufficient_credentials() {
  return {110, "Insufficient credentials", 0};
}

void respond_v2_refusal(Responder& responder, const Status& status, uint64_t cluster_id) {
  if (is_auth_refusal(status))
    return respond_auth_json(responder, 401, encode_error(insufficient_credentials()), cluster_id);
  int http_status = v3::http_status_of(status.code());
  if (status.code() == Code::kFailedPrecondition) http_status = 409;
  if (status.reason() == Reason::kUserNotFound || status.reason() == Reason::kRoleNotFound) http_status = 404;
  if (status.reason() == Reason::kInvalidAuthManagement) http_status = 403;
  std::string body = R"({"message":)";
  append_json_string(body, status.message());
  respond_auth_json(responder, http_status, body + "}\n", cluster_id);
}

}  // namespace rallypoint::server
