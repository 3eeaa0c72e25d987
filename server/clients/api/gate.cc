#include "server/clients/api/gate.h"

#include <utility>
#include <vector>

#include "server/clients/api/v2_auth.h"
#include "server/common/config/options.h"
#include "server/common/obs/logging.h"

namespace rallypoint::server {

Gate::Gate(const Options& options, const Backend& backend, std::optional<JwtKey> jwt)
    : backend_(backend),
      request_timeout_(options.request_timeout()),
      authenticator_(backend.shared_cluster_id(),
                     Duration::seconds(static_cast<int64_t>(options.auth_token_ttl)), std::move(jwt),
                     static_cast<int>(options.bcrypt_cost)) {
  authenticator_.is_required = options.requires_authentication();
  authenticator_.tokens.set_job_key(options.job_key);
  authenticator_.tokens.report_refusals_to([](std::string_view text, bool is_routine) {
    log(is_routine ? LogLevel::kInfo : LogLevel::kWarning, text);
  });
}

Result<std::unique_ptr<Gate>> Gate::make(const Options& options, const Backend& backend) {
  std::optional<JwtKey> jwt;
  if (!options.auth_token.empty() && options.auth_token != "simple") {
    const Result<JwtKey> key = JwtKey::load(options.auth_token);
    RALLY_RETURN_IF_ERROR(key.status());
    jwt = *key;
    if (const std::string weakness = key->weakness(); !weakness.empty()) log_warning(weakness);
  }
  std::unique_ptr<Gate> gate(new Gate(options, backend, std::move(jwt)));
  if (!options.audit_log.empty()) {
    const auto log = AuditLog::open(options.audit_log);
    RALLY_RETURN_IF_ERROR(log.status());
    gate->audit_log_ = *log;
    gate->audit_log_->before_close([weak = std::weak_ptr(gate->writes_)] {
      if (const auto writes = weak.lock()) writes->give_up();
    });
  }
  return gate;
}

std::shared_ptr<AuditedRequest> Gate::begin_audit(Requester& requester, std::string_view action) {
  if (audit_log_ == nullptr) return nullptr;
  auto audited = std::make_shared<AuditedRequest>(audit_log_, *writes_, requester, std::string(action));
  requester.set_audit(audited);
  return audited;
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
  GuardedRoute(Gate& gate, Router::Route& route)
      : gate_(gate),
        permission_(route.permission),
        handler_(std::move(route.handler)),
        without_login_(std::move(route.without_login)) {
    for (const char* method : {"GET ", "PUT ", "POST ", "DELETE ", "HEAD ", "OTHER "})
      names_.push_back(method + (route.prefix.empty() ? "(unknown path)" : route.prefix));
  }

  void handle(const HttpRequest& request, Responder& responder) const override {
    const Permission permission = request.is_get() ? permission_.to_read : permission_.to_change;
    Admission admission(gate_.authenticator_, gate_.backend_, responder, permission,
                        request.field("authorization"));
    const bool is_admitted = admission.try_at_once();
    // It needs no policy barrier, so it also works at once without a quorum.
    if (!is_admitted && without_login_ && request.field("authorization").empty()) {
      responder.count_as(name_of(request.method), request.target.size() + request.body.size());
      return without_login_->handle(request, responder);
    }
    const auto audited = permission == Permission::kOpen ? nullptr : audit(request, responder);
    const auto decided = [this, request, &responder, audited](const Admission& done, const Status& decision) {
      if (audited) audited->set_user(current_policy(gate_.backend_), responder.caller(), done);
      responder.count_as(name_of(request.method), request.target.size() + request.body.size());
      if (!decision.is_ok()) return respond_v2_refusal(responder, decision, gate_.backend_.cluster_id());
      handler_->handle(request, responder);
    };
    if (is_admitted) return decided(admission, Status::ok());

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
  [[nodiscard]] std::string_view name_of(std::string_view method) const {
    for (const std::string& name : names_)
      if (name.starts_with(method) && name[method.size()] == ' ') return name;
    return names_.back();
  }

  std::shared_ptr<AuditedRequest> audit(const HttpRequest& request, Responder& responder) const {
    if (gate_.audit_log_ == nullptr) return nullptr;
    // The query is left out, because it may contain a value.
    auto audited = gate_.begin_audit(responder, std::string(request.method).append(" ").append(request.path));
    responder.observe_result([audited](int status) { audited->record.result = std::to_string(status); });
    return audited;
  }

  Gate& gate_;
  const RoutePermission permission_;
  const std::unique_ptr<Handler> handler_;
  const std::unique_ptr<Handler> without_login_;
  std::vector<std::string> names_;  ///< Among the busiest clients, by HTTP method.
};

void Gate::guard(Router& router) {
  for (Router::Route& route : router.routes())
    if (route.permission.to_change != Permission::kOfMethod)
      route.handler = std::make_unique<GuardedRoute>(*this, route);
}

}  // namespace rallypoint::server
