// Agents' caches in front of a whole member, on one thread and with the time in the test's hand.
#include <gmock/gmock.h>

#include <optional>
#include <random>

#include "client/store/store_caller.h"
#include "client/tcpstore_proxy.h"
#include "server/client_port/http_server.h"
#include "server/rpc/net_loop.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::client {
namespace {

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

class StoreCaching : public testing::Test, public server::Backend {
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
      if (!is_old_member || request.operation() <= v1::STORE_ATTEMPT) continue;
      request.set_operation(static_cast<v1::StoreOperation>(99));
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

  /// The result is the answer's values in a row, or its error.
  static Pending start(Agent& agent, v1::StoreOperation operation, const std::vector<std::string>& keys,
                       const std::vector<std::string>& values = {}) {
    v1::StoreRequest request;
    request.set_operation(operation);
    request.mutable_keys()->Add(keys.begin(), keys.end());
    request.mutable_values()->Add(values.begin(), values.end());
    request.set_no_wait(operation == v1::STORE_GET);
    request.set_amount(1);
    auto result = std::make_shared<std::optional<std::string>>();
    agent.store->call(request, [result](const Result<v1::StoreResponse>& answer) {
      *result = answer.is_ok() ? "" : answer.status().to_string();
      for (int i = 0; answer.is_ok() && i < answer->values_size(); ++i) **result += answer->values(i);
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
  static std::optional<std::string> cached(Agent& agent, const std::string& key) {
    std::string out;
    if (!agent.store->try_answer({tcpstore::Op::kGet, {key}, {}, 0}, out)) return std::nullopt;
    return out.substr(8);
  }
  /// Sets the key to "1" and lets `one` cache it.
  void cache(const std::string& key) {
    ask(other, v1::STORE_SET, {key}, {"1"});
    ask(one, v1::STORE_GET, std::vector<std::string>(16, key));
    ASSERT_EQ(cached(one, key), "1");
  }

  server::TestNodes nodes{{1}};
  MemberTime time{nodes.clock.now};
  server::LoopExecutor executor;
  std::unique_ptr<server::HttpServer> http;
  Agent one, other;
  int calls = 0, waits = 0;
  bool is_old_member = false;
};

TEST_F(StoreCaching, EightRanksReadFiveHundredKeysWithAFewCalls) {
  std::vector<std::string> keys(500);
  for (size_t i = 0; i < keys.size(); ++i) keys[i] = "/gloo/" + std::to_string(i);
  ask(other, v1::STORE_SET, keys, keys);
  calls = 0;
  for (const std::string& key : keys) {
    std::vector<Pending> reads(8);
    for (Pending& read : reads) read = start(one, v1::STORE_GET, {key});
    for (const Pending& read : reads) ASSERT_EQ(finish(read), key);
  }
  EXPECT_LT(calls, 40);
}

TEST_F(StoreCaching, NobodySeesAChangeWhileAnAgentThatIsCutOffServesTheOldValue) {
  const std::vector<std::pair<v1::StoreOperation, std::vector<std::string>>> changes = {
      {v1::STORE_SET, {"2"}}, {v1::STORE_APPEND, {"2"}}, {v1::STORE_COMPARE_SET, {"1", "2"}},
      {v1::STORE_ADD, {}},    {v1::STORE_BARRIER, {}},   {v1::STORE_DELETE, {}},
      {v1::STORE_CLEAR, {}}};
  for (const auto& [operation, values] : changes) {
    const std::string key = v1::StoreOperation_Name(operation);
    cache(key);
    one.cut_off = true;
    const Pending write =
        start(other, operation, std::vector<std::string>(operation == v1::STORE_CLEAR ? 0 : 1, key), values);
    run_millis(20);
    const Pending read = start(other, v1::STORE_GET, {key});
    run_until([&] { return write->has_value() || read->has_value(); });
    EXPECT_EQ(cached(one, key), std::nullopt) << key;
    const Pending late = start(one, v1::STORE_GET, {key});
    one.cut_off = false;
    EXPECT_EQ(finish(late), finish(read));
    EXPECT_NE(finish(late), "1");
  }
}

TEST_F(StoreCaching, AFetchThatIsAnsweredLateGivesNoLease) {
  cache("k");
  run_millis(300);
  const Pending early = start(one, v1::STORE_GET, {"k"});
  run_millis(1);
  one.cut_off = true;
  run_millis(300);
  one.cut_off = false;
  EXPECT_EQ(finish(early), "1");
  EXPECT_EQ(cached(one, "k"), std::nullopt);
}

TEST_F(StoreCaching, OnlyTheFirstChangeOfAPatternIsDelayedAndAgentsHearOfItAtOnce) {
  cache("k1");
  const auto is_delayed = [&](const std::string& key, const std::string& value) {
    const Pending write = start(other, v1::STORE_SET, {key}, {value});
    run_millis(20);
    return !write->has_value();
  };
  EXPECT_FALSE(is_delayed("k2", "new"));
  EXPECT_FALSE(is_delayed("k1", "1"));
  EXPECT_TRUE(is_delayed("k1", "2"));
  EXPECT_EQ(cached(one, "k1"), std::nullopt);
  EXPECT_EQ(ask(other, v1::STORE_GET, std::vector<std::string>(16, "k1")), std::string(16, '2'));
  EXPECT_FALSE(is_delayed("k1", "3"));
}

TEST_F(StoreCaching, AReadSeesASetOfItsPortThatIsStillInFlight) {
  cache("k1");
  ask(one, v1::STORE_SET, {"k7"}, {"own"});
  EXPECT_EQ(cached(one, "k7"), "own");
  start(one, v1::STORE_SET, {"k1"}, {"2"});
  EXPECT_EQ(cached(one, "k1"), std::nullopt);
  EXPECT_EQ(ask(one, v1::STORE_GET, {"k1"}), "2");
}

TEST_F(StoreCaching, EqualWaitsShareACallAndAllSeeAKeyThatIsDeletedSoon) {
  cache("k1");
  std::vector<Pending> waiters(100);
  for (Pending& waiter : waiters) waiter = start(one, v1::STORE_WAIT, {"k1", "k2"});
  run_millis(300);
  EXPECT_EQ(waits, 1);
  for (const Pending& waiter : waiters) EXPECT_FALSE(waiter->has_value());
  one.cut_off = true;
  ask(other, v1::STORE_SET, {"k2"}, {"v"});
  ask(other, v1::STORE_DELETE, {"k2"});
  one.cut_off = false;
  for (const Pending& waiter : waiters) EXPECT_EQ(finish(waiter), "");
}

TEST_F(StoreCaching, AWaitThatComesAfterTheDeletionIsNotWokenByAnEarlierOne) {
  const Pending early = start(one, v1::STORE_WAIT, {"k"});
  run_millis(20);
  one.cut_off = true;
  ask(other, v1::STORE_SET, {"k"}, {"v"});
  ask(other, v1::STORE_DELETE, {"k"});
  const Pending late = start(one, v1::STORE_WAIT, {"k"});
  one.cut_off = false;
  finish(early);
  run_millis(20);
  EXPECT_FALSE(late->has_value());
  ask(other, v1::STORE_QUEUE_PUSH, {"k"}, {"v"});
  finish(late);
}

TEST_F(StoreCaching, AMemberOfAnOlderReleaseIsAskedForEveryRead) {
  is_old_member = true;
  ask(other, v1::STORE_SET, {"k"}, {"1"});
  calls = 0;
  for (int i = 0; i < 30; ++i) EXPECT_EQ(ask(one, v1::STORE_GET, {"k"}), "1");
  EXPECT_EQ(calls, 31);
}

TEST_F(StoreCaching, RandomReadsEqualThoseOfAMap) {
  std::minstd_rand random(1);
  std::map<std::string, std::string> model;
  for (int step = 0; step < 600; ++step) {
    const auto pick = [&] {
      return std::string(1 + step / 100, random() % 8 == 0 ? 'x' : 'y') + std::to_string(random() % 12);
    };
    Agent& agent = random() % 2 == 0 ? one : other;
    const std::string key = pick(), second = pick();
    if (random() % (model[key].empty() ? 2 : 40) == 0) {
      (&agent == &one ? other : one).cut_off = true;
      ask(agent, v1::STORE_SET, {key}, {model[key] = std::to_string(step)});
      one.cut_off = other.cut_off = false;
    }
    for (Agent* each : {&one, &other}) ASSERT_EQ(cached(*each, key).value_or(model[key]), model[key]) << step;
    ASSERT_EQ(ask(agent, v1::STORE_GET, {key, second}), model[key] + model[second]) << step;
  }
}

TEST_F(StoreCaching, CancelledCallsGetNoAnswerInAnyStage) {
  for (int millis = 0; millis < 16; ++millis) {
    const std::string key(millis + 1, 'k');
    std::vector<Pending> open = {start(one, v1::STORE_SET, {key}, {"v"}), start(one, v1::STORE_GET, {key})};
    for (int i = 0; i < 20; ++i) open.push_back(start(one, v1::STORE_WAIT, {key + "1"}));
    run_millis(millis);
    one.store = std::make_unique<StoreCaller>(*one.channel, "job", one.store->attempt());
    for (const Pending& each : open) EXPECT_EQ(each.use_count(), 1);
    ask(other, v1::STORE_SET, {key + "1"}, {"v"});
    EXPECT_FALSE(open.back()->has_value());
  }
}

TEST_F(StoreCaching, APortRefusesWaitsBeforeTheyUseUpItsConnection) {
  Pending last;
  for (int i = 0; i <= 8500; ++i) last = start(one, v1::STORE_BARRIER, {"b"});
  while (!last->has_value() && one.loop.poll_one() != 0) continue;
  EXPECT_THAT(last->value_or(""), testing::HasSubstr("store=local"));
}

TEST_F(StoreCaching, APortListensWhereItIsTold) {
  const auto is_reached = [&](const std::string& host) {
    TcpStoreProxy::Settings settings;
    settings.host = host;
    const auto proxy = TcpStoreProxy::listen(*one.channel, settings);
    boost::asio::ip::tcp::socket socket(one.loop);
    boost::system::error_code error;
    if (proxy.is_ok()) socket.connect({boost::asio::ip::make_address("127.0.0.2"), (*proxy)->port()}, error);
    return proxy.is_ok() && !error;
  };
  EXPECT_TRUE(is_reached("*"));
  EXPECT_TRUE(is_reached("127.0.0.2"));
  EXPECT_FALSE(is_reached(""));
  EXPECT_FALSE(is_reached("no address"));
}

}  // namespace
}  // namespace rallypoint::client
