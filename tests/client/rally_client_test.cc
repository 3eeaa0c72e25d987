// The agent's client and the TCPStore proxy over real connections; the node behind the server is the test.
#include <gmock/gmock.h>

#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/write.hpp>

#include "client/rendezvous_client.h"
#include "client/tcpstore_proxy.h"
#include "rendezvous/methods.h"
#include "rendezvous/store.pb.h"
#include "tests/client/support/member.h"

namespace rallypoint::client {
namespace {

using News = RendezvousClient::News;
using rendezvous::Kind;
using server::CancelCall;
using server::RallyCall;
using testing::HasSubstr;

class RallyClient : public LoopTest {
 protected:
  RallyClient() { channel_options.endpoints = {one.endpoint(), other.endpoint()}; }

  Channel& channel() {
    if (!made) made = std::make_unique<Channel>(loop, RendezvousClient::options_for(channel_options), time);
    return *made;
  }
  /// The next rallypoint.v1 call at either member, and which one took it.
  RallyCall next_call(Member** taker = nullptr) {
    Member* from = nullptr;
    EXPECT_TRUE(run_until([&] {
      from = !one.backend.idle() ? &one : !other.backend.idle() ? &other : nullptr;
      return from != nullptr;
    }));
    if (from == nullptr) return ADD_FAILURE() << "no call came", RallyCall();
    if (taker != nullptr) *taker = from;
    auto request = from->backend.next();
    if (std::holds_alternative<CancelCall>(*request)) return ++cancels, next_call(taker);
    return std::get<RallyCall>(std::move(*request));
  }
  template <class T>
  static T parsed(const RallyCall& call) {
    T message;
    EXPECT_TRUE(message.ParseFromString(call.message.to_string()));
    return message;
  }

  Member one, other;
  ChannelOptions channel_options;
  std::unique_ptr<Channel> made;
  int cancels = 0;
};

class Agents : public RallyClient {
 protected:
  RendezvousClient& agent(bool fenced = true) {
    RendezvousClient::Settings settings;
    settings.run = "job";
    settings.node.set_name("n1");
    settings.node.set_incarnation(7);
    settings.node.set_local_world_size(1);
    settings.fenced = fenced;
    client = std::make_unique<RendezvousClient>(channel(), settings, [this](const News& news) { told.push_back(news); });
    return *client;
  }
  static v1::JoinResponse round(int64_t reconnect_ms = 3000) {
    v1::JoinResponse response;
    response.mutable_round()->set_number(5);
    response.mutable_round()->set_attempt(50);
    response.set_serial(11);
    response.set_heartbeat_ms(10'000);
    response.set_reconnect_ms(reconnect_ms);
    return response;
  }
  RallyCall become_member(Member** taker, int64_t reconnect_ms = 3000) {
    client->join();
    const RallyCall join = next_call();
    EXPECT_EQ(join.kind, Kind::kJoin);
    answer(join.call, round(reconnect_ms));
    const RallyCall watch = next_call(taker);
    EXPECT_EQ(watch.kind, Kind::kWatch);
    return watch;
  }

  std::unique_ptr<RendezvousClient> client;
  std::vector<News> told;
};

TEST_F(Agents, AJoinSurvivesTheMemberThatHeldIt) {
  agent().join();
  Member* taker = nullptr;
  const auto first = parsed<v1::JoinRequest>(next_call(&taker));
  taker->stop();
  Member* next = nullptr;
  const RallyCall again = next_call(&next);
  EXPECT_NE(next, taker);
  EXPECT_EQ(parsed<v1::JoinRequest>(again).SerializeAsString(), first.SerializeAsString()) << "the same incarnation asks for the same";
  answer(again.call, round());
  ASSERT_TRUE(run_until([&] { return !told.empty(); }));
  EXPECT_EQ(told[0].what, News::What::kJoined);
  EXPECT_EQ(client->round().round().attempt(), 50u);
}

TEST_F(Agents, AWatchSurvivesTheMemberThatHeldItAndNothingIsTold) {
  agent();
  Member* taker = nullptr;
  become_member(&taker);
  taker->stop();
  Member* next = nullptr;
  const auto watch = parsed<v1::WatchRequest>(next_call(&next));
  EXPECT_NE(next, taker);
  EXPECT_EQ(watch.node(), "n1");
  const RallyCall proof = next_call();
  EXPECT_EQ(parsed<v1::WatchRequest>(proof).node(), "");
  v1::WatchResponse same;
  same.set_serial(11);
  answer(proof.call, same);
  bool described = false;
  client->describe([&](const auto&) { described = true; });
  answer(next_call().call, v1::RunResponse());
  ASSERT_TRUE(run_until([&] { return described; })) << "which comes behind the proof's answer";
  time.pass(Duration::millis(3500));
  EXPECT_EQ(client->state(), RendezvousClient::State::kMember) << "longer than the fence";
  EXPECT_EQ(told.size(), 1u);
}

TEST_F(Agents, WithoutAnyMemberItIsToldThatItIsLostInTime) {
  agent();
  Member* taker = nullptr;
  become_member(&taker, 1000);
  const Instant began = time.now();
  one.stop();
  other.stop();
  ASSERT_TRUE(run_until([&] { return made->endpoint().empty(); }));
  time.pass(began + Duration::millis(700) - time.now());
  EXPECT_EQ(told.size(), 1u);
  time.pass(began + Duration::millis(999) - time.now());
  ASSERT_EQ(told.size(), 2u);
  EXPECT_EQ(told[1].what, News::What::kLost);
  EXPECT_FALSE(told[1].by_server);
}

TEST_F(Agents, WhoStopsTakesItsCallWithIt) {
  agent();
  Member* taker = nullptr;
  const RallyCall watch = become_member(&taker);
  client.reset();
  ASSERT_TRUE(run_until([&] { return !taker->backend.idle(); }));
  EXPECT_EQ(taker->backend.next<CancelCall>()->call.token, watch.call.token);
}

TEST_F(Agents, WhatChangesTheRunCarriesAKeyOverAMembersDeath) {
  agent();
  Member* taker = nullptr;
  become_member(&taker);
  std::optional<Result<v1::RunResponse>> done;
  client->leave("maintenance", false, [&](Result<v1::RunResponse> answer) { done = std::move(answer); });
  const RallyCall first = next_call(&taker);
  EXPECT_EQ(first.kind, Kind::kLeave);
  EXPECT_GT(first.idempotency_key.size(), 33u);
  taker->stop();
  const RallyCall again = next_call();
  EXPECT_EQ(again.idempotency_key, first.idempotency_key);
  answer(again.call, v1::RunResponse());
  ASSERT_TRUE(run_until([&] { return done.has_value(); }));
  EXPECT_TRUE(done->is_ok());
}

// ---- the proxy ----

/// A worker: bytes as torch 2.2 and later send them.
class Worker {
 public:
  Worker(boost::asio::io_context& loop, uint16_t port) : socket_(loop) {
    socket_.connect({boost::asio::ip::address_v4::loopback(), port});
    socket_.non_blocking(true);
    send(std::string("\x00\xce\xf7\x85\x3c", 5));
  }
  void send(const std::string& bytes) { boost::asio::write(socket_, boost::asio::buffer(bytes)); }
  /// What has come so far.
  const std::string& received() {
    char buffer[4096];
    boost::system::error_code error;
    const size_t bytes = socket_.read_some(boost::asio::buffer(buffer), error);
    got_.append(buffer, bytes);
    ended_ |= error == boost::asio::error::eof;
    return got_;
  }
  bool ended() { return received(), ended_; }
  void close() { socket_.close(); }
  void end_sending() { socket_.shutdown(boost::asio::ip::tcp::socket::shutdown_send); }

  static std::string number(uint64_t value) { return std::string(reinterpret_cast<const char*>(&value), 8); }
  static std::string text(const std::string& value) { return number(value.size()) + value; }
  static std::string set(const std::string& key, const std::string& value) { return "\x01" + text(key) + text(value); }
  static std::string get(const std::string& key) { return "\x03" + text(key); }
  static std::string add(const std::string& key, uint64_t amount) { return "\x04" + text(key) + number(amount); }
  static std::string append(const std::string& key, const std::string& value) { return "\x09" + text(key) + text(value); }
  static std::string push(const std::string& key, const std::string& value) { return "\x0e" + text(key) + text(value); }
  static std::string check(const std::string& key) { return "\x05" + number(1) + text(key); }
  static std::string wait(const std::string& key) { return "\x06" + number(1) + text(key); }

 private:
  boost::asio::ip::tcp::socket socket_;
  std::string got_;
  bool ended_ = false;
};

class Proxy : public RallyClient {
 protected:
  void SetUp() override {
    TcpStoreProxy::Settings settings;
    settings.run = "job";
    settings.on_refused = [this](const std::string& why) { refused.push_back(why); };
    auto made_proxy = TcpStoreProxy::listen(channel(), std::move(settings));
    ASSERT_TRUE(made_proxy.is_ok()) << made_proxy.status();
    proxy = std::move(*made_proxy);
    proxy->begin(50);
  }
  v1::StoreRequest next_store(RallyCall& call, Member** taker = nullptr) {
    call = next_call(taker);
    EXPECT_EQ(call.kind, Kind::kStoreCall);
    return parsed<v1::StoreRequest>(call);
  }
  static v1::StoreResponse found(bool value) {
    v1::StoreResponse response;
    response.set_found(value);
    return response;
  }
  /// A question of another worker goes all the way to the node and back. It stands behind all that the proxy and the members have
  /// said to each other until now.
  void ask_behind() {
    Worker another(loop, proxy->port());
    another.send(Worker::get("behind"));
    RallyCall call;
    EXPECT_EQ(next_store(call).keys(0), "behind") << "nothing else was asked before";
    v1::StoreResponse value;
    value.set_found(true);
    value.add_values("v");
    answer(call.call, value);
    EXPECT_TRUE(receives(another, Worker::text("v")));
  }
  bool receives(Worker& worker, const std::string& bytes) {
    return run_until([&] { return worker.received().size() >= bytes.size(); }) && worker.received() == bytes;
  }

  /// Checks a key that is not there until the proxy waits for it.
  void poll(Worker& worker, const std::string& key) {
    worker.send(Worker::check(key) + Worker::check(key) + Worker::check(key));
    RallyCall call;
    for (const auto operation : {v1::STORE_CHECK, v1::STORE_CHECK, v1::STORE_WAIT, v1::STORE_CHECK}) {
      EXPECT_EQ(next_store(call).operation(), operation);
      if (operation == v1::STORE_CHECK) answer(call.call, found(false));
    }
  }

  std::unique_ptr<TcpStoreProxy> proxy;
  std::vector<std::string> refused;
};

TEST_F(Proxy, MessagesOfOneWorkerAreServedOneAfterTheOtherUnderItsAttempt) {
  Worker worker(loop, proxy->port());
  worker.send(Worker::set("k", "v") + Worker::add("n", 3));
  RallyCall call;
  const auto set = next_store(call);
  EXPECT_EQ(set.run(), "job");
  EXPECT_EQ(set.attempt(), 50u);
  EXPECT_EQ(set.operation(), v1::STORE_SET);
  EXPECT_GT(call.idempotency_key.size(), 33u);
  ask_behind();  // what follows must see the set, so it is not asked yet
  answer(call.call, v1::StoreResponse());
  EXPECT_EQ(next_store(call).operation(), v1::STORE_ADD);
  v1::StoreResponse sum;
  sum.set_number(3);
  answer(call.call, sum);
  EXPECT_TRUE(receives(worker, Worker::number(3)));
}

TEST_F(Proxy, AWaitAndAnAddSurviveTheMemberThatHadThem) {
  Worker waiter(loop, proxy->port()), adder(loop, proxy->port());
  waiter.send(Worker::wait("k"));
  RallyCall wait;
  Member* taker = nullptr;
  next_store(wait, &taker);
  adder.send(Worker::add("n", 1));
  RallyCall add;
  next_store(add);
  const std::string key = add.idempotency_key;
  EXPECT_GT(key.size(), 33u);
  taker->stop();
  bool waits_again = false, adds_again = false;
  for (int i = 0; i < 2; ++i) {
    RallyCall again;
    const auto request = next_store(again);
    if (request.operation() == v1::STORE_WAIT) {
      waits_again = true;
      answer(again.call, found(true));
    } else {
      adds_again = true;
      EXPECT_EQ(again.idempotency_key, key) << "so that it counts once";
      v1::StoreResponse sum;
      sum.set_number(1);
      answer(again.call, sum);
    }
  }
  EXPECT_TRUE(waits_again && adds_again);
  EXPECT_TRUE(receives(waiter, std::string(1, '\0')));
  EXPECT_TRUE(receives(adder, Worker::number(1)));
}

TEST_F(Proxy, WhatAWorkerSaidBeforeItWentIsDone) {
  Worker worker(loop, proxy->port());
  worker.send(Worker::set("a", "1") + Worker::set("b", "2"));
  worker.close();
  RallyCall call;
  EXPECT_EQ(next_store(call).keys(0), "a");
  ask_behind();  // by now its end has been heard
  answer(call.call, v1::StoreResponse());
  EXPECT_EQ(next_store(call).keys(0), "b");
  answer(call.call, v1::StoreResponse());
  EXPECT_TRUE(run_until([&] { return proxy->connections() == 0; }));
  EXPECT_EQ(cancels, 0);
  EXPECT_TRUE(refused.empty());
}

TEST_F(Proxy, WhoSendsNoMoreIsAnsweredButWaitsForNothing) {
  Worker asks(loop, proxy->port()), waits(loop, proxy->port());
  asks.send(Worker::add("n", 3));
  RallyCall call;
  next_store(call);
  asks.end_sending();
  ask_behind();
  v1::StoreResponse sum;
  sum.set_number(3);
  answer(call.call, sum);
  EXPECT_TRUE(receives(asks, Worker::number(3)));
  EXPECT_TRUE(run_until([&] { return asks.ended(); }));
  Member* taker = nullptr;
  waits.send(Worker::wait("k"));
  next_store(call, &taker);
  waits.end_sending();
  EXPECT_TRUE(run_until([&] { return waits.ended() && !taker->backend.idle(); }));
  EXPECT_TRUE(taker->backend.next<CancelCall>());
  EXPECT_TRUE(run_until([&] { return proxy->connections() == 0; }));
}

TEST_F(Proxy, TheNextMessageEndsAWait) {
  Worker worker(loop, proxy->port());
  worker.send(Worker::wait("k"));
  RallyCall wait, next;
  next_store(wait);
  worker.send(Worker::add("n", 0));
  EXPECT_EQ(next_store(next).operation(), v1::STORE_ADD);
  EXPECT_EQ(cancels, 1);
}

TEST_F(Proxy, AnotherAttemptClosesTheConnectionsOfTheOneBefore) {
  Worker worker(loop, proxy->port());
  worker.send(Worker::wait("k"));
  RallyCall call;
  next_store(call);
  const uint16_t port = proxy->port();
  proxy->begin(51);
  EXPECT_TRUE(run_until([&] { return worker.ended(); }));
  EXPECT_EQ(proxy->port(), port);
  Worker next(loop, port);
  next.send(Worker::get("k"));
  EXPECT_EQ(next_store(call).attempt(), 51u);
}

TEST_F(Proxy, ARefusalEndsTheConnectionAndIsToldToTheAgent) {
  Worker worker(loop, proxy->port());
  worker.send(Worker::add("k", 1));
  RallyCall call;
  next_store(call);
  answer(call.call, Status::failed_precondition("attempt 50 of run \"job\" is over"));
  EXPECT_TRUE(run_until([&] { return worker.ended(); }));
  ASSERT_EQ(refused.size(), 1u);
  EXPECT_THAT(refused[0], HasSubstr("is over"));
  worker.close();
  EXPECT_TRUE(run_until([&] { return proxy->connections() == 0; }));
}

TEST_F(Proxy, AKeyThatIsPolledIsAskedForOnceAndThenPushed) {
  Worker monitor(loop, proxy->port());
  RallyCall call, held;
  std::string expected;
  for (int i = 0; i < 2; ++i) {
    monitor.send(Worker::check("exception_dump"));
    EXPECT_EQ(next_store(call).operation(), v1::STORE_CHECK);
    answer(call.call, found(false));
    expected += '\1';
    EXPECT_TRUE(receives(monitor, expected));
  }
  EXPECT_EQ(next_store(held).operation(), v1::STORE_WAIT) << "it is polled: from now on it waits at the server";
  monitor.send(Worker::check("exception_dump"));
  EXPECT_EQ(next_store(call).operation(), v1::STORE_CHECK) << "shows that the wait is held";
  answer(call.call, found(false));
  expected += '\1';
  EXPECT_TRUE(receives(monitor, expected));
  Worker another(loop, proxy->port());
  another.send(Worker::check("exception_dump"));
  EXPECT_TRUE(receives(another, "\1"));
  for (int i = 0; i < 50; ++i) monitor.send(Worker::check("exception_dump")), expected += '\1';
  EXPECT_TRUE(receives(monitor, expected));
  EXPECT_TRUE(one.backend.idle() && other.backend.idle()) << "no request of the cluster";
  answer(held.call, found(true));
  ask_behind();
  monitor.send(Worker::check("exception_dump"));
  EXPECT_EQ(next_store(call).operation(), v1::STORE_CHECK);
  answer(call.call, found(true));
  EXPECT_TRUE(receives(monitor, expected + '\0'));
}

/// The member answers who wrote a key, or waited for it, before it ends the proxy's own wait: here that is never ended.
TEST_F(Proxy, WhoWroteAPolledKeyOrWaitedForItFindsIt) {
  Worker worker(loop, proxy->port());
  RallyCall call;
  for (const auto& [key, message] : std::vector<std::pair<std::string, std::string>>{
           {"set", Worker::set("set", "v")}, {"add", Worker::add("add", 1)}, {"append", Worker::append("append", "v")}, {"queue", Worker::push("queue", "v")}}) {
    poll(worker, key);
    worker.send(message + Worker::check(key));
    next_store(call);
    answer(call.call, v1::StoreResponse());
    EXPECT_EQ(next_store(call).operation(), v1::STORE_CHECK) << key;
    answer(call.call, found(true));
  }
  poll(worker, "waited");
  Worker waits(loop, proxy->port());
  waits.send(Worker::wait("waited"));
  next_store(call);
  answer(call.call, found(true));
  EXPECT_TRUE(receives(waits, std::string(1, '\0')));
  waits.send(Worker::check("waited"));
  EXPECT_EQ(next_store(call).operation(), v1::STORE_CHECK);
}

TEST_F(Proxy, WithItsMemberGoneAPolledKeyIsAskedForAgain) {
  Worker monitor(loop, proxy->port());
  RallyCall call;
  Member* taker = nullptr;
  for (int i = 0; i < 3; ++i) {
    monitor.send(Worker::check("k"));
    for (bool checked = false; !checked;) {
      checked = next_store(call, &taker).operation() == v1::STORE_CHECK;
      if (checked) answer(call.call, found(false));
    }
    EXPECT_TRUE(receives(monitor, std::string(static_cast<size_t>(i) + 1, '\1')));
  }
  const std::string gone = taker->endpoint();
  taker->stop();
  ASSERT_TRUE(run_until([&] { return made->endpoint() != gone; }));
  monitor.send(Worker::check("k"));
  EXPECT_EQ(next_store(call).operation(), v1::STORE_CHECK) << "who holds a wait there now is not known";
}

}  // namespace
}  // namespace rallypoint::client
