#include "server/api/gate.h"

#include <utility>

#include "server/api/v2_auth.h"
#include "server/config/options.h"

namespace rallypoint::server {

AuditedRequest::AuditedRequest(std::shared_ptr<AuditLog> log, const Requester& requester, std::string action)
    : log_(std::move(log)) {
  record.address = requester.peer().address;
  record.action = std::move(action);
  record.result = code_name(Code::kCancelled);
}

void AuditedRequest::set_user(const auth::Policy& policy, auth::Caller caller, const Admission& admission) {
  if (const auth::Principal* principal = policy.find(caller)) {
    record.user = principal->user->name;
    record.run_token = principal->run;
  } else {
    record.claimed = admission.claimed_user();
  }
}

Gate::Gate(const Options& options, const Backend& backend, std::optional<JwtKey> jwt)
    : backend_(backend),
      authenticator_(backend.cluster_id(), Duration::seconds(static_cast<int64_t>(options.auth_token_ttl)),
                     std::move(jwt), static_cast<int>(options.bcrypt_cost)) {}

Result<std::unique_ptr<Gate>> Gate::make(const Options& options, const Backend& backend) {
  std::optional<JwtKey> jwt;
  if (!options.auth_token.empty() && options.auth_token != "simple") {
    const Result<JwtKey> key = JwtKey::load(options.auth_token);
    RALLY_RETURN_IF_ERROR(key.status());
    jwt = *key;
  }
  std::unique_ptr<Gate> gate(new Gate(options, backend, std::move(jwt)));
  if (!options.audit_log.empty()) {
    const auto log = AuditLog::open(options.audit_log);
    RALLY_RETURN_IF_ERROR(log.status());
    gate->audit_log_ = *log;
  }
  return gate;
}

/// An HTTP request between Admission::begin() and the decision.
class Gate::WaitingRequest final : public Exchange {
 public:
  using Decided = std::function<void(const Admission&, const Status&)>;
  WaitingRequest(Admission admission, Decided decided)
      : admission_(std::move(admission)), decided_(std::move(decided)) {}

  void begin(Call call) { admission_.begin(call); }
  void on_reply(Reply&& reply) override {
    // The callback destroys this object.
    if (const std::optional<Status> decision = admission_.on_reply(reply))
      std::exchange(decided_, nullptr)(admission_, *decision);
  }
  void on_gone() override { admission_.cancel(); }

 private:
  Admission admission_;
  Decided decided_;
};

class Gate::GuardedRoute final : public Handler {
 public:
  GuardedRoute(Gate& gate, RoutePermission permission, std::unique_ptr<Handler> handler)
      : gate_(gate), permission_(permission), handler_(std::move(handler)) {}

  void handle(const HttpRequest& request, Responder& responder) const override {
    const Permission permission = request.is_get() ? permission_.to_read : permission_.to_change;
    Admission admission(gate_.authenticator_, gate_.backend_, responder, permission,
                        request.field("authorization"));
    const auto audited = permission == Permission::kOpen ? nullptr : audit(request, responder);
    const auto decided = [this, request, &responder, audited](const Admission& done, const Status& decision) {
      if (audited) audited->set_user(current_policy(gate_.backend_), responder.caller(), done);
      if (!decision.is_ok()) return respond_v2_refusal(responder, decision, gate_.backend_.cluster_id());
      handler_->handle(request, responder);
    };
    if (admission.try_at_once()) return decided(admission, Status::ok());

    auto waiting = std::make_unique<WaitingRequest>(
        std::move(admission), [decided, &responder](const Admission& done, const Status& decision) {
          const std::unique_ptr<Exchange> owner_of_done = responder.release();
          decided(done, decision);
        });
    WaitingRequest& kept = *waiting;
    responder.keep(std::move(waiting));
    kept.begin(responder.new_call());
  }

 private:
  std::shared_ptr<AuditedRequest> audit(const HttpRequest& request, Responder& responder) const {
    if (gate_.audit_log_ == nullptr) return nullptr;
    // The query is left out, because it may contain a value.
    auto audited = std::make_shared<AuditedRequest>(
        gate_.audit_log_, responder, std::string(request.method).append(" ").append(request.path));
    responder.observe_result([audited](int status) { audited->record.result = std::to_string(status); });
    return audited;
  }

  Gate& gate_;
  const RoutePermission permission_;
  const std::unique_ptr<Handler> handler_;
};

void Gate::guard(Router& router) {
  for (Router::Route& route : router.routes())
    if (route.permission.to_change != Permission::kOfMethod)
      route.handler = std::make_unique<GuardedRoute>(*this, route.permission, std::move(route.handler));
}

}  // namespace rallypoint::server
