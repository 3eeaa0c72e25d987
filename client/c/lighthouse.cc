// The C interface: ports for torchft.
#include <memory>
#include <utility>

#include "client/c/handles.h"
#include "client/lighthouse/lighthouse_port.h"

struct rp_lighthouse {
  rp_client* client = nullptr;
  std::unique_ptr<rallypoint::client::LighthousePort> port;
};

rp_lighthouse* rp_lighthouse_open(rp_client* client, const char* settings, char** out) {
  using rallypoint::Status;
  using rallypoint::client::LighthousePort;
  namespace binding = rallypoint::client::binding;
  LighthousePort::Settings parsed;
  int64_t port = 0;
  Status status = binding::read_arguments(
      settings, "settings", {{"job", &parsed.job}, {"settings", &parsed.quorum}, {"port", &port}});
  if (status.is_ok() && (port < 0 || port > UINT16_MAX))
    status = Status::invalid_argument("port: " + std::to_string(port) + "; 0 to 65535 are allowed");
  if (!status.is_ok()) return binding::return_null(status, out);
  parsed.port = static_cast<uint16_t>(port);
  auto lighthouse = std::make_unique<rp_lighthouse>();
  lighthouse->client = client;
  client->loop.run([&] {
    auto opened = LighthousePort::listen(*client->channel, std::move(parsed));
    status = opened.status();
    if (opened.is_ok()) lighthouse->port = std::move(*opened);
  });
  if (!status.is_ok()) return binding::return_null(status, out);
  *out = nullptr;
  return lighthouse.release();
}

int rp_lighthouse_port(rp_lighthouse* lighthouse) {
  return lighthouse->port->port();
}

void rp_lighthouse_close(rp_lighthouse* lighthouse) {
  lighthouse->client->loop.run([lighthouse] { lighthouse->port.reset(); });
  delete lighthouse;
}
