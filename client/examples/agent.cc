// An agent on its own Asio loop. It joins a run as its only node, opens the workers' store, and leaves.
#include <iostream>

#include "client/rendezvous_client.h"
#include "client/tcpstore_proxy.h"

using namespace rallypoint;
using namespace rallypoint::client;

Status run(const std::string& endpoint) {
  boost::asio::io_context loop;
  ChannelOptions options;
  options.endpoints = {endpoint};
  Channel channel(loop, RendezvousClient::options_for(options));

  TcpStoreProxy::Settings port;
  port.run = "example";
  auto store = TcpStoreProxy::listen(channel, port);
  RALLY_RETURN_IF_ERROR(store.status());

  RendezvousClient::Settings settings;
  settings.run = "example";
  settings.node.set_name("node-1");
  settings.node.set_incarnation(RendezvousClient::new_incarnation());
  settings.node.set_local_world_size(8);
  settings.config.set_min_nodes(1);
  settings.config.set_max_nodes(1);
  Status result;
  RendezvousClient agent(channel, settings, [&](const RendezvousClient::News& news) {
    result = news.status;
    if (news.what != RendezvousClient::News::What::kJoined) return loop.stop();
    (*store)->begin(agent.round().round().attempt());
    // A real agent starts its workers here, with MASTER_PORT = (*store)->port().
    std::cout << "first rank " << agent.round().seat().first_rank() << "\n";  // prints: first rank 0
    agent.leave("done", /*finished=*/true, [&](const auto&) { loop.stop(); });
  });
  agent.join(Duration::seconds(3));
  loop.run();
  return result;
}

int main(int argc, char** argv) {
  const Status status = run(argc > 1 ? argv[1] : "127.0.0.1:2379");
  if (!status.is_ok()) std::cerr << status << "\n";
  return status.is_ok() ? 0 : 1;
}
