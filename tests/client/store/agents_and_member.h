// Two agents' StoreCallers in front of a whole member, on one thread and with the time in the test's hand.
#pragma once

#include <gmock/gmock.h>

#include <optional>

#include "client/store/store_caller.h"
#include "rendezvous/methods.h"
#include "server/clients/client_port/http_server.h"
#include "server/clients/rpc/net_loop.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::client {

/// The member's clock, with timers that never fire.
class MemberTime final : public Timers {
 public:
  explicit MemberTime(const Instant& now) : now_(now) {}
  [[nodiscard]] Instant now() const override { return now_; }
  std::unique_ptr<Timer> make(boost::asio::io_context&) override { return std::make_unique<Never>(); }

 private:
  struct Never final : Timer {
    void set(Instant, std::function<void()>) override {}
    void cancel() override {}
  };
  const Instant& now_;
};

class AgentsAndMember : public testing::Test, public server::Backend {
 protected:
  using Pending = std::shared_ptr<std::optional<std::string>>;
  struct Agent {
    boost::asio::io_context loop;
    std::unique_ptr<Channel> channel;
    std::unique_ptr<StoreCaller> store;
    bool cut_off = false;  ///< it sends and receives nothing, but its cache can be asked
  };

  void SetUp() override {
    ASSERT_TRUE(nodes.settle());
    nodes.run(Duration::millis(200));
    server::Options options;
    options.listen_client_urls = {{"http", "127.0.0.1", 0}};
    server::HttpLimits limits;
    limits.clock_ticks = false;
    http = std::make_unique<server::HttpServer>(options, *this, limits, &executor);
    ASSERT_TRUE(http->listen().is_ok());
    http->start();
    for (Agent* agent : {&one, &other})
      agent->channel = std::make_unique<Channel>(
          agent->loop, ChannelOptions{.endpoints = {"127.0.0.1:" + std::to_string(http->port())}}, time);
    v1::JoinRequest join;
    join.set_run("job");
    join.mutable_node()->set_name("a");
    join.mutable_node()->set_incarnation(1);
    join.mutable_node()->set_local_world_size(8);
    join.mutable_config()->set_min_nodes(1);
    join.mutable_config()->set_max_nodes(1);
    join.mutable_config()->set_reconnect_ms(60'000);
    join.mutable_config()->set_heartbeat_ms(120'000);
    uint64_t attempt = 0;
    call(*one.channel, kJoin, join, {}, [&](const Result<v1::JoinResponse>& answer) {
      ASSERT_TRUE(answer.is_ok()) << answer.status();
      attempt = answer->round().attempt();
    });
    run_until([&] { return attempt != 0; });
    for (Agent* agent : {&one, &other}) {
      agent->store = std::make_unique<StoreCaller>(*agent->channel, "job", attempt);
      ask(*agent, v1::STORE_COUNT, {});
    }
  }
  void TearDown() override { http->stop(); }

  void submit(std::vector<server::Request>&& requests) override {
    for (server::Request& each : requests) {
      auto* called = std::get_if<server::RallyCall>(&each);
      v1::StoreRequest request;
      if (called == nullptr || called->kind != rendezvous::Kind::kStoreCall ||
          !request.ParseFromString(called->message.to_string()))
        continue;
      ++calls;
      if (request.operation() == v1::STORE_WAIT && !request.no_wait()) ++waits;
      if (!is_old_member) continue;
      if (request.operation() > v1::STORE_ATTEMPT) request.set_operation(static_cast<v1::StoreOperation>(99));
      if (request.keys_size() > 1) request.clear_with_value();
      called->message = Bytes(request.SerializeAsString());
    }
    nodes.node(1).post(std::move(requests));
  }
  [[nodiscard]] server::ClusterView cluster_view() const override { return nodes.nodes[0]->loop->view(); }
  [[nodiscard]] uint64_t cluster_id() const override { return 77; }

  void run_millis(int count) {
    const auto poll = [](boost::asio::io_context& loop) {
      loop.restart();
      loop.poll();
    };
    for (int i = 0; i < count; ++i) {
      for (Agent* agent : {&one, &other})
        if (!agent->cut_off) poll(agent->loop);
      poll(executor.context());
      nodes.step();
    }
  }
  void run_until(const std::function<bool()>& holds) {
    for (int i = 0; i < 30'000 && !holds(); ++i) run_millis(1);
    ASSERT_TRUE(holds());
  }

  /// The result is the answer's values in a row, the sum of an ADD, or the error.
  Pending start(Agent& agent, v1::StoreOperation operation, const std::vector<std::string>& keys,
                const std::vector<std::string>& values = {}, int64_t amount = 1) {
    v1::StoreRequest request;
    request.set_operation(operation);
    request.mutable_keys()->Add(keys.begin(), keys.end());
    request.mutable_values()->Add(values.begin(), values.end());
    request.set_no_wait(operation == v1::STORE_GET);
    request.set_with_value(operation == v1::STORE_WAIT && keys.size() == 1 && waits_bring_values);
    request.set_amount(amount);
    auto result = std::make_shared<std::optional<std::string>>();
    agent.store->call(request, [result, operation](const Result<v1::StoreResponse>& answer) {
      *result = answer.is_ok() ? "" : answer.status().to_string();
      for (int i = 0; answer.is_ok() && i < answer->values_size(); ++i) **result += answer->values(i);
      if (answer.is_ok() && operation == v1::STORE_ADD) *result = std::to_string(answer->number());
    });
    return result;
  }
  std::string finish(const Pending& pending) {
    run_until([&] { return pending->has_value(); });
    return pending->value_or("no answer");
  }
  std::string ask(Agent& agent, v1::StoreOperation operation, const std::vector<std::string>& keys,
                  const std::vector<std::string>& values = {}) {
    return finish(start(agent, operation, keys, values));
  }

  server::TestNodes nodes{{1}};
  MemberTime time{nodes.clock.now};
  server::LoopExecutor executor;
  std::unique_ptr<server::HttpServer> http;
  Agent one, other;
  int calls = 0, waits = 0;
  bool is_old_member = false, waits_bring_values = false;
};

}  // namespace rallypoint::client
