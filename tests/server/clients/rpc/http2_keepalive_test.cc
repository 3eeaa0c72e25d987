// Who is silent is asked whether it lives, and gone if it does not answer: at leisure if it has nothing open, quickly if it holds
// a call that vouches for its life.
#include "rendezvous/rendezvous.pb.h"
#include "tests/support/http2_fixture.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kJoinPath = "/rallypoint.v1.Rendezvous/Join";

/// Time passes only where a test says so, but the limits are those of the product.
class Http2Keepalive : public Http2Test {
 protected:
  Http2Keepalive() { limits.clock_ticks = false; }
  /// What the node hears of it.
  std::optional<V3WatchMessage> open_watch(RawH2Client& client, int32_t& stream) {
    client.greet();
    stream = client.open(kWatchPath);
    client.write(stream, watch().SerializeAsString());
    return backend.next<V3WatchMessage>();
  }
  static rallypoint::v1::JoinRequest join() {
    rallypoint::v1::JoinRequest request;
    request.set_run("r");
    request.mutable_node()->set_name("n");
    request.mutable_node()->set_incarnation(1);
    request.mutable_node()->set_local_world_size(1);
    return request;
  }
  /// An agent with a call that the node holds; its stream.
  int32_t hold(RawH2Client& client) {
    client.greet();
    const int32_t call = client.call(kJoinPath, join());
    held = backend.next<RallyCall>();
    return call;
  }
  /// True when the server has read it, alone.
  bool say(RawH2Client& client, std::string_view bytes) {
    const uint64_t before = received();
    return client.send(bytes) && wait_until([&] { return received() == before + bytes.size(); });
  }
  /// The server asks after `interval`, not sooner, and the client answers that and says nothing else.
  void answers_after(RawH2Client& client, HttpLimits::Millis interval) {
    server->pass(interval - limits.tick);
    const uint64_t before = received();
    const size_t pings = client.pings;
    server->pass(limits.tick);
    while (client.pings == pings && client.receive()) {
    }
    EXPECT_EQ(client.pings, pings + 1);
    EXPECT_TRUE(wait_until([&] { return received() >= before + h2::frame(h2::kPing, 0, 0, "8 bytes.").size(); }));
  }
  /// The server asks after `interval` and gives up `timeout` later, not sooner.
  void is_dropped_after(RawH2Client& client, HttpLimits::Millis interval, HttpLimits::Millis timeout) {
    ASSERT_TRUE(client.alive() && client.alive());  // the second time all that it says by itself has been read
    client.acknowledge = false;
    server->pass(interval + timeout - limits.tick);
    EXPECT_EQ(connections(), 1u);
    server->pass(limits.tick);
    EXPECT_TRUE(client.wait_closed());
    EXPECT_EQ(client.pings, 1u);
  }

  std::optional<RallyCall> held;
};

TEST_F(Http2Keepalive, ASilentClientThatDoesNotAnswerIsDropped) {
  start();
  RawH2Client client(server->port());
  client.greet();
  is_dropped_after(client, limits.keepalive_interval, limits.keepalive_timeout);
}

/// Other members serve it, and its watch or its agent's call would be silent here.
TEST_F(Http2Keepalive, ANodeThatStandsStillSendsItsClientsAway) {
  start();
  RawH2Client client(server->port());
  int32_t stream = 0;
  const auto watching = open_watch(client, stream);
  ASSERT_TRUE(watching);
  server->pass(limits.hang_time * 3);
  answer(watching->call, part(event(1)), false);
  EXPECT_EQ(client.wait_messages(stream, 1).size(), 1u) << "it moves";
  backend.stand_still();
  server->pass(limits.hang_time);
  EXPECT_EQ(connections(), 1u);
  server->pass(limits.tick);
  EXPECT_TRUE(client.wait_closed());
  EXPECT_TRUE(backend.next<CancelCall>()) << "for when it moves again";
}

TEST_F(Http2Keepalive, OneThatAnswersStaysHoweverSilent) {
  limits.keepalive_interval = std::chrono::seconds(10);
  start();
  RawH2Client client(server->port());
  int32_t stream = 0;
  const auto watching = open_watch(client, stream);
  ASSERT_TRUE(watching);
  for (int i = 0; i < 5; ++i) answers_after(client, limits.keepalive_interval);
  answer(watching->call, part(event(1)), false);
  EXPECT_EQ(client.wait_messages(stream, 1).size(), 1u);
}

TEST_F(Http2Keepalive, WithoutAnIntervalNobodyIsAsked) {
  limits.keepalive_interval = std::chrono::seconds(0);
  start();
  RawH2Client client(server->port());
  client.greet();
  ASSERT_TRUE(client.alive());
  server->pass(std::chrono::hours(3));
  EXPECT_TRUE(client.alive());
  EXPECT_EQ(client.pings, 0u);
}

TEST_F(Http2Keepalive, AHeldCallIsAskedForOftenAndGivenUpWhenItsClientIsGone) {
  start();
  RawH2Client client(server->port());
  hold(client);
  ASSERT_TRUE(held);
  is_dropped_after(client, limits.held_interval, limits.held_timeout);
  const auto cancelled = backend.next<CancelCall>();
  ASSERT_TRUE(cancelled) << "whoever counts on it hears that it is gone";
  EXPECT_EQ(cancelled->call.token, held->call.token);
  EXPECT_TRUE(cancelled->given_up) << "perhaps only its words are lost";
}

TEST_F(Http2Keepalive, AClientThatHangsUpIsNotOneThatWasGivenUp) {
  start();
  for (const bool by_reset : {false, true}) {
    RawH2Client client(server->port());
    const int32_t call = hold(client);
    ASSERT_TRUE(held);
    if (by_reset) client.send(h2::kReset, 0, call, h2::number32(NGHTTP2_CANCEL));
    else client.disconnect();
    const auto cancelled = backend.next<CancelCall>();
    ASSERT_TRUE(cancelled);
    EXPECT_FALSE(cancelled->given_up);
  }
}

TEST_F(Http2Keepalive, AnAgentThatAnswersHoldsItsCall) {
  start();
  RawH2Client client(server->port());
  const int32_t call = hold(client);
  ASSERT_TRUE(held);
  for (int i = 0; i < 5; ++i) answers_after(client, limits.held_interval);
  answer(held->call, rallypoint::v1::JoinResponse());
  EXPECT_EQ(client.wait(call).status(), 0);
  EXPECT_TRUE(backend.idle());
}

/// Such pings are answered on a shorter way (Http2Session::answer_ping), which must not show.
TEST_F(Http2Keepalive, AnAgentAtRestHasItsPingsAnsweredWhateverComesWithThem) {
  start();
  RawH2Client client(server->port());
  const int32_t call = hold(client);
  ASSERT_TRUE(held);
  const auto rest = [&](std::string_view payload) {
    server->pass(limits.tick);
    return client.alive(payload);
  };
  for (const char* payload : {"the 1st.", "the 2nd.", "the 3rd."}) EXPECT_TRUE(rest(payload)) << payload;

  // In two pieces.
  const std::string ping = h2::frame(h2::kPing, 0, 0, "in half.");
  const size_t before = client.ping_answers;
  ASSERT_TRUE(say(client, std::string_view(ping).substr(0, 12)));
  server->pass(limits.tick);
  client.send(std::string_view(ping).substr(12));
  while (client.ping_answers == before && client.receive()) {
  }
  EXPECT_EQ(client.ping_answer, "in half.");
  EXPECT_TRUE(rest("the 4th."));

  // Two at once, and one with a request behind it.
  client.send(ping + h2::frame(h2::kPing, 0, 0, "another."));
  while (client.ping_answers < before + 4 && client.receive()) {
  }
  EXPECT_EQ(client.ping_answer, "another.");
  EXPECT_TRUE(rest("the 5th."));
  const int32_t range_call = client.next_stream();
  client.send(ping + h2::frame(h2::kHeaders, h2::kEndHeaders, range_call, client.block(RawH2Client::head(kRangePath))));
  client.write(range_call, range().SerializeAsString(), true);
  auto read = backend.next<V3Read>();
  ASSERT_TRUE(read);
  answer(read->call, pairs(1));
  EXPECT_EQ(client.wait(range_call).status(), 0);

  EXPECT_TRUE(rest("the 6th."));
  EXPECT_TRUE(rest("the 7th."));
  answer(held->call, rallypoint::v1::JoinResponse());
  EXPECT_EQ(client.wait(call).status(), 0);
  EXPECT_TRUE(rest("the end."));
}

TEST_F(Http2Keepalive, APingsAnswerWaitsForTheFrameThatIsOnItsWay) {
  start();
  RawH2Client client(server->port());
  hold(client);
  ASSERT_TRUE(held);
  const int32_t big = client.call(kRangePath, range());
  auto read = backend.next<V3Read>();
  ASSERT_TRUE(read);
  answer(read->call, pairs(48 << 20));  // more than the sockets hold
  for (int i = 0; i < 5; ++i) {
    server->pass(limits.tick);
    ASSERT_TRUE(say(client, h2::frame(h2::kPing, 0, 0, "halfway.")));
  }
  EXPECT_EQ(client.wait(big).status(), 0);
  EXPECT_EQ(client.streams[big].body.size(), 5 + pairs(48 << 20).ByteSizeLong());
  while (client.ping_answers < 5 && client.receive()) {
  }
  EXPECT_EQ(client.ping_answer, "halfway.");
}

/// The socket tells of both at once, and only once.
TEST_F(Http2Keepalive, WhatCameBeforeTheEndIsTakenAndThenTheEnd) {
  start();
  for (const size_t size : {size_t{10}, size_t{1} << 20}) {
    RawH2Client client(server->port());
    client.greet();
    ASSERT_TRUE(client.alive());
    etcdserverpb::PutRequest request = put();
    request.set_value(std::string(size, 'v'));
    client.call(kPutPath, request);
    client.end_sending();
    std::optional<Request> next = backend.next();
    while (next && std::holds_alternative<CancelCall>(*next)) next = backend.next();  // of the client before
    ASSERT_TRUE(next && std::holds_alternative<V3Write>(*next)) << size;
    EXPECT_EQ(std::get<V3Write>(*next).message.size(), request.ByteSizeLong());
    EXPECT_TRUE(client.wait_closed()) << size;
  }
}

}  // namespace
}  // namespace rallypoint::server
