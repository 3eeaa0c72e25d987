// /v2/auth: the users and roles of the v3 API in the forms of etcd's v2 API
// (server/clients/api/v2_auth_forms.h). Stateless; any net loop.
#pragma once

#include <cstdint>

#include "server/clients/rpc/exchange.h"

namespace rallypoint::server {

struct Authenticator;

class V2AuthHandler final : public Handler {
 public:
  V2AuthHandler(const Backend& backend, Authenticator& authenticator)
      : backend_(backend), authenticator_(authenticator) {}
  void handle(const HttpRequest& request, Responder& responder) const override;

 private:
  const Backend& backend_;
  Authenticator& authenticator_;
};

/// True if the status says that credentials are missing, wrong or not sufficient.
bool is_auth_refusal(const Status& status);
/// What the v2 API answers to all of these.
v2::Error insufficient_credentials();
/// Answers with 401 and that error, or with the message and the HTTP status of any other failure.
void respond_v2_refusal(Responder& responder, const Status& status, uint64_t cluster_id);

}  // namespace rallypoint::server
