#include "server/clients/api/services.h"

#include "server/clients/api/health_pages.h"
#include "server/clients/api/cluster/services.h"
#include "server/clients/api/status_pages.h"
#include "server/clients/api/v2_auth.h"
#include "server/clients/api/v2_keys.h"
#include "server/clients/api/v2_members.h"
#include "server/clients/api/v2_stats.h"
#include "server/clients/api/v3/gateway.h"
#include "server/common/config/options.h"

namespace rallypoint::server {
namespace {

void add_v2_api(Router& router, Backend& backend, Authenticator& authenticator, HttpCounters& counters) {
  using enum Permission;
  router.add("/v2/keys", kKeys, std::make_unique<V2KeysHandler>(backend, counters.v2));
  router.add_page("/v2/machines", kUser, std::make_unique<V2MachinesHandler>(backend));
  router.add("/v2/members", {kUser, kRoot}, std::make_unique<V2MembersHandler>(backend));
  router.add("/v2/stats", kUser, std::make_unique<V2StatsHandler>(backend));
  router.add("/v2/auth", kRoot, std::make_unique<V2AuthHandler>(backend, authenticator));
  router.add_page("/v2/auth/enable", {kOpen, kRoot}, std::make_unique<V2AuthHandler>(backend, authenticator));
}

void add_gateway(Router& router, Backend& backend, const RpcTable& rpcs) {
  using enum Permission;
  for (const char* prefix : {"/v3", "/v3beta"}) router.add(prefix, kOfMethod, std::make_unique<v3::GatewayHandler>(rpcs, backend, prefix));
  router.add(kRallyGatewayPrefix, kOfMethod, std::make_unique<v3::GatewayHandler>(rpcs, backend, kRallyGatewayPrefix, v3::GatewayHandler::Api::kRallypoint));
}

void add_closed(Router& router, std::initializer_list<const char*> prefixes, std::string_view why) {
  for (const char* prefix : prefixes) router.add(prefix, Permission::kOpen, std::make_unique<ClosedHandler>(why));
}

void add_metrics(Router& router, const Options& options, Backend& backend, const RpcTable& rpcs, HttpCounters& counters) {
  const auto handler = [&](MetricsHandler::Scope scope) { return std::make_unique<MetricsHandler>(backend, counters, rpcs, options.etcd_version, scope); };
  router.add({"/metrics", Permission::kUser, handler(MetricsHandler::Scope::kOfCaller), true, handler(MetricsHandler::Scope::kPublic)});
}

void add_probes(Router& router, const Options& options, Backend& backend, HttpCounters& counters) {
  using enum Permission;
  router.add_page("/version", kOpen, std::make_unique<VersionHandler>(options.etcd_version));
  router.add_page("/health", kOpen, std::make_unique<HealthHandler>(backend, counters));
  router.add("/livez", kOpen, std::make_unique<ProbeHandler>(backend, ProbeHandler::Kind::kLive, "/livez"));
  router.add("/readyz", kOpen, std::make_unique<ProbeHandler>(backend, ProbeHandler::Kind::kReady, "/readyz"));
}

}  // namespace

void add_services(Router& router, const Options& options, Backend& backend, const RpcTable& rpcs, HttpCounters& counters, Authenticator& authenticator) {
  using enum Permission;
  if (options.serves_v2) add_v2_api(router, backend, authenticator, counters);
  else add_closed(router, {"/v2"}, "404 Not Found: this member does not serve the v2 API. Start it with --enable-v2=true.\n");
  if (options.serves_gateway) add_gateway(router, backend, rpcs);
  else add_closed(router, {"/v3", "/v3beta", kRallyGatewayPrefix, "/console"},
                  "404 Not Found: this member serves neither the JSON gateway nor the web console, which needs it. Use gRPC, or start the member "
                  "without --enable-grpc-gateway=false.\n");
  add_probes(router, options, backend, counters);
  add_metrics(router, options, backend, rpcs, counters);
  router.add_page("/debug/vars", kUser, std::make_unique<DebugVarsHandler>(backend));
  router.add("", kOpen, std::make_unique<ElsewhereHandler>());
  router.add_page("/", kUser, std::make_unique<FrontPageHandler>(backend, options.serves_v2, options.etcd_version));
}

void add_status_services(Router& router, const Options& options, Backend& backend, const RpcTable& rpcs, HttpCounters& counters) {
  add_probes(router, options, backend, counters);
  add_metrics(router, options, backend, rpcs, counters);
}

}  // namespace rallypoint::server
