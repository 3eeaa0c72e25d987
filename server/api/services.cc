#include "server/api/services.h"

#include "server/api/health_pages.h"
#include "server/api/rally/services.h"
#include "server/api/status_pages.h"
#include "server/api/v2_auth.h"
#include "server/api/v2_keys.h"
#include "server/api/v2_members.h"
#include "server/api/v2_stats.h"
#include "server/api/v3/gateway.h"

namespace rallypoint::server {

void add_services(Router& router, Backend& backend, const RpcTable& rpcs, HttpCounters& counters, Authenticator& authenticator) {
  using enum Permission;
  router.add("/v2/keys", kKeys, std::make_unique<V2KeysHandler>(backend));
  router.add_page("/v2/machines", kUser, std::make_unique<V2MachinesHandler>(backend));
  router.add("/v2/members", {kUser, kRoot}, std::make_unique<V2MembersHandler>(backend));
  router.add("/v2/stats", kUser, std::make_unique<V2StatsHandler>(backend));
  router.add("/v2/auth", kRoot, std::make_unique<V2AuthHandler>(backend, authenticator));
  router.add_page("/v2/auth/enable", {kOpen, kRoot}, std::make_unique<V2AuthHandler>(backend, authenticator));
  for (const char* prefix : {"/v3", "/v3beta"}) router.add(prefix, kOfMethod, std::make_unique<v3::GatewayHandler>(rpcs, backend, prefix));
  router.add(kRallyGatewayPrefix, kOfMethod, std::make_unique<v3::GatewayHandler>(rpcs, backend, kRallyGatewayPrefix, v3::GatewayHandler::Api::kRallypoint));
  add_status_services(router, backend, rpcs, counters);
  router.add("", kOpen, std::make_unique<ElsewhereHandler>());
  router.add_page("/", kUser, std::make_unique<FrontPageHandler>(backend));
}

void add_status_services(Router& router, Backend& backend, const RpcTable& rpcs, HttpCounters& counters) {
  using enum Permission;
  router.add_page("/version", kOpen, std::make_unique<VersionHandler>());
  router.add_page("/health", kOpen, std::make_unique<HealthHandler>(backend, counters));
  router.add("/livez", kOpen, std::make_unique<ProbeHandler>(backend, ProbeHandler::Kind::kLive, "/livez"));
  router.add("/readyz", kOpen, std::make_unique<ProbeHandler>(backend, ProbeHandler::Kind::kReady, "/readyz"));
  router.add_page("/metrics", kUser, std::make_unique<MetricsHandler>(backend, counters, rpcs));
}

}  // namespace rallypoint::server
