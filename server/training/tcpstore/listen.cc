#include "server/training/tcpstore/listen.h"

#include <random>

#include "server/common/obs/logging.h"
#include "server/clients/client_port/http_server.h"
#include "server/clients/rpc/net_loop.h"
#include "server/training/tcpstore/session.h"

namespace rallypoint::server::tcpstore {
namespace {

Dialect dialect_of(const std::string& name) {
  if (name == "classic") return Dialect::kClassic;
  if (name == "2.1") return Dialect::kTwoOne;
  return name == "strict" ? Dialect::kStrict : Dialect::kAuto;
}

}  // namespace

Status listen(HttpServer& server, const Options& options) {
  const std::string process = std::to_string(std::random_device()());
  std::string member = options.name;
  if (!options.initial_advertise_peer_urls.empty()) member += " " + options.initial_advertise_peer_urls.front().to_string();
  size_t index = 0;
  for (const TcpStoreUrl& entry : options.listen_tcpstore_urls) {
    auto port = std::make_shared<Port>();
    port->run = entry.run;
    port->name = member + " " + std::to_string(index++);
    port->process = process;
    port->audit_log = server.audit_log();
    port->requires_authentication = options.requires_authentication();
    port->dialect = dialect_of(entry.dialect);
    RALLY_RETURN_IF_ERROR(server.listen_for(entry.url, "listen-tcpstore-urls", [port](NetLoop& loop, net::Stream&& stream) -> std::shared_ptr<Connection> {
      return std::make_shared<TcpStoreSession>(loop, std::move(stream), port);
    }));
    log_info("a TCPStore port is open", {{"run", entry.run}, {"url", entry.url.to_string()}});
  }
  return Status::ok();
}

}  // namespace rallypoint::server::tcpstore
