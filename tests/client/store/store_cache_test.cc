// Agents' caches in front of a whole member.
#include <random>

#include "client/tcpstore_proxy.h"
#include "tests/client/store/agents_and_member.h"

namespace rallypoint::client {
namespace {

class StoreCaching : public AgentsAndMember {
 protected:
  static std::optional<std::string> cached(Agent& agent, const std::string& key) {
    std::string out;
    if (!agent.store->try_answer({tcpstore::Op::kGet, {key}, {}, 0}, out)) return std::nullopt;
    return out.substr(8);
  }
  /// Sets the key to "1" and lets `one` cache it.
  void cache(const std::string& key) {
    ask(other, v1::STORE_SET, {key}, {"1"});
    ask(one, v1::STORE_GET, std::vector<std::string>(17, key));
    ASSERT_EQ(cached(one, key), "1");
  }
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

TEST_F(StoreCaching, ALongListShowsNoDeleteWhileAnAgentStillServesTheKey) {
  std::vector<std::string> keys(1000);
  for (size_t i = 0; i < keys.size(); ++i) keys[i] = std::to_string(i);
  ask(other, v1::STORE_SET, keys, keys);
  cache("k");
  one.cut_off = true;
  start(other, v1::STORE_DELETE, {"k"});
  run_millis(20);
  EXPECT_TRUE(ask(other, v1::STORE_LIST, {}).ends_with("999"));
  EXPECT_EQ(cached(one, "k"), std::nullopt);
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
  EXPECT_EQ(ask(other, v1::STORE_GET, std::vector<std::string>(17, "k1")), std::string(17, '2'));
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
