#include "client/channel/call_session.h"

#include "client/kv.h"
#include "client/rally_methods.h"
#include "client/v3_methods.h"
#include "tests/client/support/member.h"

namespace rallypoint::client {
namespace {

using server::V3Write;

TEST(CallSession, TellsBelowWhichSequenceNobodyWaits) {
  const auto session = std::make_shared<CallSession>("s");
  auto first = std::make_unique<SessionCall>(session), second = std::make_unique<SessionCall>(session);
  SessionCall third(session);
  EXPECT_EQ(first->key(), "s/1");
  EXPECT_EQ(third.key(), "s/3");
  second.reset();
  EXPECT_EQ(third.answered_below(), 1u);
  first.reset();
  EXPECT_EQ(third.answered_below(), 3u);
}

TEST(CallSession, IsFullWhenACallStaysOpenForTooMany) {
  const auto session = std::make_shared<CallSession>("s");
  for (uint64_t i = 0; i < 10 * CallSession::kSpanMax; ++i) {
    const SessionCall call(session);
    ASSERT_FALSE(session->is_full());
  }
  const SessionCall waits(session);
  for (uint64_t i = 1; i < CallSession::kSpanMax; ++i) {
    ASSERT_FALSE(session->is_full());
    const SessionCall call(session);
  }
  EXPECT_TRUE(session->is_full());
}

class OnceCalls : public LoopTest {
 protected:
  void put(std::optional<Status>& end, const std::string& key = "k") {
    last = client::call(
        *channel, kPut, put_request(key, "v"), {},
        Answered<decltype(kPut)>([&end](const Result<pb::PutResponse>& answer) { end = answer.status(); }));
  }
  V3Write next(Member& member) {
    std::optional<V3Write> write;
    EXPECT_TRUE(run_until([&] {
      while (!write && !member.backend.idle()) {
        auto request = member.backend.next();
        if (auto* taken = std::get_if<V3Write>(&*request)) write = std::move(*taken);
      }
      return write.has_value();
    }));
    return write ? std::move(*write) : V3Write();
  }
  bool ends(const std::optional<Status>& end) {
    return run_until([&] { return end.has_value(); });
  }

  std::unique_ptr<Channel> channel;
  CallId last = 0;
};

TEST_F(OnceCalls, SayWhichAnswersAreNotWaitedForAnyMore) {
  Member member;
  channel = std::make_unique<Channel>(loop, ChannelOptions{.endpoints = {member.endpoint()}}, time);
  std::optional<Status> first, second, third, fourth;
  put(first);
  const V3Write open = next(member);
  EXPECT_EQ(open.session.answered_below, 1u);
  EXPECT_EQ(open.session.first_sent, Duration());
  put(second);
  answer(next(member).call, pb::PutResponse());
  ASSERT_TRUE(ends(second));
  put(third);
  const CallId given_up = last;
  EXPECT_EQ(next(member).session.answered_below, 1u) << "the first one is open";
  answer(open.call, pb::PutResponse());
  ASSERT_TRUE(ends(first));
  channel->cancel(given_up);
  put(fourth);
  const V3Write write = next(member);
  EXPECT_EQ(write.session.answered_below, 4u);
  EXPECT_EQ(write.idempotency_key, open.idempotency_key.substr(0, 33) + "4");
  channel.reset();  // it ends the last call
}

TEST_F(OnceCalls, SayWhenTheyAreSentAgainAndEndWhenTheAnswerIsLost) {
  Member one, two;
  channel =
      std::make_unique<Channel>(loop, ChannelOptions{.endpoints = {one.endpoint(), two.endpoint()}}, time);
  std::optional<Status> end;
  put(end);
  ASSERT_TRUE(run_until([&] { return !one.backend.idle() || !two.backend.idle(); }));
  Member& first = one.backend.idle() ? two : one;
  Member& second = &first == &one ? two : one;
  const V3Write write = next(first);
  time.pass(Duration::seconds(3));
  first.stop();
  const V3Write again = next(second);
  EXPECT_EQ(again.idempotency_key, write.idempotency_key);
  EXPECT_GE(again.session.first_sent, Duration::seconds(3));
  EXPECT_LT(again.session.first_sent, Duration::seconds(4));
  const Status unknown(Code::kDeadlineExceeded, "the outcome of this write is unknown");
  answer(again.call, unknown);
  ASSERT_TRUE(ends(end));
  EXPECT_EQ(*end, unknown) << "another try would not help";
}

TEST_F(OnceCalls, ATakeThatWasHeldForLongWasNotExecutedEarlyOn) {
  Member one, two;
  ChannelOptions options{.endpoints = {one.endpoint(), two.endpoint()}};
  options.keepalive = Duration::seconds(100'000);  // nobody answers while the test lets time pass
  channel = std::make_unique<Channel>(loop, options, time);
  const auto ask = [&](v1::StoreOperation operation) {
    v1::StoreRequest request;
    request.set_operation(operation);
    request.set_run("job");
    request.add_keys("k");
    request.set_amount(1);
    CallOptions held;
    held.timeout = Duration::micros(-1);
    client::call(*channel, kStoreCall, request, held, Answered<decltype(kStoreCall)>([](const auto&) {}));
  };
  ask(v1::STORE_QUEUE_POP);
  ask(v1::STORE_ADD);
  ASSERT_TRUE(run_until([&] { return !one.backend.idle() || !two.backend.idle(); }));
  Member& first = one.backend.idle() ? two : one;
  Member& second = &first == &one ? two : one;
  time.pass(Duration::seconds(3600));
  first.stop();
  for (int i = 0; i < 2; ++i) {
    ASSERT_TRUE(run_until([&] { return !second.backend.idle(); }));
    const auto again = second.backend.next<server::RallyCall>();
    ASSERT_TRUE(again);
    if (again->logged)
      EXPECT_GE(again->session.first_sent, Duration::seconds(3600));
    else
      EXPECT_LT(again->session.first_sent, Duration::seconds(62));
  }
}

TEST_F(OnceCalls, AKeyOfTheCallersChoiceBelongsToNoSession) {
  Member member;
  channel = std::make_unique<Channel>(loop, ChannelOptions{.endpoints = {member.endpoint()}}, time);
  std::optional<Status> end;
  CallOptions options;
  options.idempotency_key = "mine/7";
  client::call(
      *channel, kPut, put_request("k", "v"), options,
      Answered<decltype(kPut)>([&](const Result<pb::PutResponse>& answer) { end = answer.status(); }));
  const V3Write write = next(member);
  EXPECT_EQ(write.idempotency_key, "mine/7");
  EXPECT_EQ(write.session.answered_below, 0u);
  answer(write.call, pb::PutResponse());
  EXPECT_TRUE(ends(end));
}

}  // namespace
}  // namespace rallypoint::client
