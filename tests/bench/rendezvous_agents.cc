#include "tests/bench/rendezvous_agents.h"

#include <array>
#include <atomic>
#include <future>
#include <thread>

#include "client/rendezvous_client.h"
#include "client/tcpstore_proxy.h"
#include "raft/base/check.h"

namespace rallypoint::bench {
namespace {

using client::RendezvousClient;
using client::TcpStoreProxy;

class Agent {
 public:
  Agent(boost::asio::io_context& loop, const client::ChannelOptions& options, const RendezvousClient::Settings& settings, const std::string& host, std::function<void()> on_joined)
      : channel_(loop, RendezvousClient::options_for(options)), on_joined_(std::move(on_joined)),
        client_(channel_, settings, [this](const RendezvousClient::News& news) {
          RALLY_CHECK(news.what == RendezvousClient::News::What::kJoined, "news of another kind:", news.text);
          proxy_->begin(client_.round().round().attempt());
          on_joined_();
        }) {
    TcpStoreProxy::Settings store;
    store.run = settings.run;
    store.host = host;
    auto proxy = TcpStoreProxy::listen(channel_, std::move(store));
    RALLY_CHECK(proxy.is_ok(), "because", proxy.status().to_string());
    proxy_ = std::move(*proxy);
    client_.join();
  }
  [[nodiscard]] uint16_t port() const { return proxy_->port(); }

 private:
  client::Channel channel_;
  std::function<void()> on_joined_;
  std::unique_ptr<TcpStoreProxy> proxy_;
  RendezvousClient client_;
};

}  // namespace

struct Agents::Parts {
  /// Real agents do not share a thread.
  std::array<boost::asio::io_context, 2> loops{boost::asio::io_context(1), boost::asio::io_context(1)};
  std::vector<std::unique_ptr<Agent>> agents;
  std::atomic<size_t> joined = 0;
  std::promise<void> all_joined;
  std::vector<std::thread> threads;
};

Agents::Agents(const std::vector<uint16_t>& members, const std::string& run, size_t count, const Part& part) : parts_(std::make_unique<Parts>()) {
  client::ChannelOptions options;
  options.endpoints.clear();
  for (const uint16_t port : members) options.endpoints.push_back("127.0.0.1:" + std::to_string(port));
  RendezvousClient::Settings settings;
  settings.run = run;
  const auto total = static_cast<uint32_t>(part.total != 0 ? part.total : count);
  settings.config.set_min_nodes(total);
  settings.config.set_max_nodes(total);
  settings.node.set_address("127.0.0.1");
  settings.node.set_local_world_size(8);
  for (size_t i = 0; i < count; ++i) {
    settings.node.set_name("machine" + std::to_string(part.first + i));
    settings.node.set_incarnation(RendezvousClient::new_incarnation());
    parts_->agents.push_back(std::make_unique<Agent>(parts_->loops[i % parts_->loops.size()], options, settings, part.host, [this, count] {
      if (++parts_->joined == count) parts_->all_joined.set_value();
    }));
  }
  for (auto& loop : parts_->loops) parts_->threads.emplace_back([&loop] { loop.run(); });
  RALLY_CHECK(parts_->all_joined.get_future().wait_for(std::chrono::minutes(5)) == std::future_status::ready, "not all agents have met within 5 minutes, of", count);
}

Agents::~Agents() {
  for (auto& loop : parts_->loops) loop.stop();
  for (std::thread& thread : parts_->threads) thread.join();
}

std::vector<uint16_t> Agents::ports() const {
  std::vector<uint16_t> ports;
  for (const auto& agent : parts_->agents) ports.push_back(agent->port());
  return ports;
}

}  // namespace rallypoint::bench
