// Workers that disappear at every point of a call to their agent's TCPStore port
// (tests/support/vanishing_clients.h).
#include "client/tcpstore_proxy.h"
#include "tests/support/tcpstore_talks.h"

namespace rallypoint::client {
namespace {

class VanishingWorkers : public server::VanishingClients {
 protected:
  void SetUp() override {
    TcpStoreProxy::Settings settings;
    settings.run = "job";
    auto made = TcpStoreProxy::listen(channel, std::move(settings));
    ASSERT_TRUE(made.is_ok()) << made.status();
    proxy = std::move(*made);
    proxy->begin(0);
  }
  size_t connections() override { return proxy->connections(); }

  Channel channel{member.context(), {.endpoints = {"127.0.0.1:" + std::to_string(member.http_port())}}};
  std::unique_ptr<TcpStoreProxy> proxy;
};

TEST_F(VanishingWorkers, TcpStore) {
  let_vanish(server::tcpstore_talks(proxy->port(), 0));
}

}  // namespace
}  // namespace rallypoint::client
