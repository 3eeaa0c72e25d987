// When a channel leaves its member, and which calls follow it.
#include "raft/base/reason.h"
#include "tests/client/support/channel_fixture.h"

namespace rallypoint::client {
namespace {

TEST_F(ChannelTest, ANewMemberTakesOverWhatMayBeSentAgain) {
  Member one, two;
  Channel& to = channel({one.endpoint(), two.endpoint()});
  Result read, keyed, plain;
  CallOptions repeatable, with_key;
  repeatable.repeatable = true;
  with_key.idempotency_key = "once";
  to.call(kRangePath, range_of("a"), repeatable, into(read));
  to.call(kPutPath, put_of("b"), with_key, into(keyed));
  to.call(kPutPath, put_of("c"), {}, into(plain));
  Member& first = taker_of(one, two);
  Member& second = &first == &one ? two : one;
  ASSERT_TRUE(next<V3Read>(first));
  EXPECT_EQ(next<V3Write>(first)->idempotency_key, "once");
  ASSERT_TRUE(next<V3Write>(first));
  first.stop();  // it has them, and answers none
  ASSERT_TRUE(ended(plain));
  EXPECT_EQ(plain.status->code(), Code::kUnavailable) << "it may have been executed: the caller must know";
  for (int i = 0; i < 2; ++i) {
    ASSERT_TRUE(run_until([&] { return !second.backend.idle(); }));
    auto request = second.backend.next();
    if (auto* again = std::get_if<V3Read>(&*request)) {
      answer(again->call, RangeResponse());
    } else {
      auto& write = std::get<V3Write>(*request);
      EXPECT_EQ(write.idempotency_key, "once");
      answer(write.call, PutResponse());
    }
  }
  ASSERT_TRUE(ended(read));
  ASSERT_TRUE(ended(keyed));
  EXPECT_TRUE(read.status->is_ok()) << *read.status;
  EXPECT_TRUE(keyed.status->is_ok()) << *keyed.status;
  EXPECT_EQ(read.times + keyed.times + plain.times, 3);
  EXPECT_EQ(to.endpoint(), second.endpoint());
}

TEST_F(ChannelTest, WhoSaysUnavailableIsLeftAndTheCallGoesAlongIfItMayBeRepeated) {
  Member one, two;
  Channel& to = channel({one.endpoint(), two.endpoint()});
  Result plain, repeated;
  to.call(kRangePath, range_of("a"), {}, into(plain));
  Member& first = taker_of(one, two);
  Member& second = &first == &one ? two : one;
  answer(next<V3Read>(first)->call, Status::unavailable("etcdserver: no leader"));
  ASSERT_TRUE(ended(plain));
  EXPECT_EQ(*plain.status, Status::unavailable("etcdserver: no leader"));
  CallOptions repeatable;
  repeatable.repeatable = true;
  to.call(kRangePath, range_of("a"), repeatable, into(repeated));
  answer(next<V3Read>(second)->call, Status::unavailable("etcdserver: no leader"));
  const auto again = next<V3Read>(first);
  ASSERT_TRUE(again);
  answer(again->call, RangeResponse());
  ASSERT_TRUE(ended(repeated));
  EXPECT_TRUE(repeated.status->is_ok()) << *repeated.status;
}

TEST_F(ChannelTest, AnOverloadedMemberIsAskedAgain) {
  Member one, two;
  Result result;
  CallOptions repeatable;
  repeatable.repeatable = true;
  channel({one.endpoint(), two.endpoint()}).call(kRangePath, range_of("a"), repeatable, into(result));
  Member& member = taker_of(one, two);
  answer(next<V3Read>(member)->call, Status(Code::kUnavailable, "busy", Reason::kOverloaded));
  const auto again = next<V3Read>(member);
  ASSERT_TRUE(again);
  answer(again->call, RangeResponse());
  ASSERT_TRUE(ended(result));
  EXPECT_TRUE(result.status->is_ok()) << *result.status;
}

TEST_F(ChannelTest, AFrozenMemberIsFoundOut) {
  for (bool was_dialled = false; !was_dialled;) {  // the order is random
    ScriptedMember frozen(loop);                   // accepts, as the kernel does for it, and says nothing
    Member member;
    Result result;
    channel({frozen.endpoint(), member.endpoint()}).call(kPutPath, put_of("a"), {}, into(result));
    ASSERT_TRUE(run_until([&] { return frozen.is_dialled() || !member.backend.idle(); }));
    was_dialled = frozen.is_dialled();
    if (was_dialled) time.pass(ChannelOptions().dial_timeout);
    const auto write = next<V3Write>(member);
    ASSERT_TRUE(write);
    answer(write->call, PutResponse());
    ASSERT_TRUE(ended(result));
    EXPECT_TRUE(result.status->is_ok()) << *result.status;
  }
}

TEST_F(ChannelTest, AHeartbeatCallKeepsItsSilentConnectionAndOtherCallsEnd) {
  ScriptedMember paused(loop);
  const Instant began = time.now();
  CallOptions options;
  options.timeout = Duration::micros(-1);
  options.contact = std::make_shared<CallContact>(CallContact{began});
  Result heartbeat, other;
  channel({paused.endpoint()}).call(kRangePath, range_of("a"), options, into(heartbeat));
  made->call(kPutPath, put_of("a"), {}, into(other));
  ASSERT_TRUE(run_until([&] { return paused.is_dialled(); }));
  ASSERT_TRUE(hears(paused, h2::frame(h2::kSettings, 0, 0)));
  time.pass(Duration::seconds(9));
  EXPECT_TRUE(other.status);
  EXPECT_TRUE(options.contact->was_silent);
  EXPECT_EQ(options.contact->heard_at, began);
  EXPECT_EQ(made->endpoint(), "") << "new calls dial again";
  EXPECT_TRUE(hears(paused, h2::frame(h2::kPing, h2::kAck, 0, std::string(8, '\0'))));
  EXPECT_EQ(options.contact->heard_at, began + ChannelOptions().keepalive)
      << "when the PING left, not when it was answered";
  EXPECT_FALSE(heartbeat.status);
  EXPECT_FALSE(options.contact->is_closed);
  paused.say(h2::frame(h2::kReset, 0, 1, h2::number32(2)));
  EXPECT_TRUE(ended(heartbeat));
  EXPECT_TRUE(options.contact->is_closed);
}

/// As where packets are lost in one direction: the PINGs of a member that does not hear us say nothing of our
/// calls.
TEST_F(ChannelTest, AMemberThatDoesNotHearUsIsLeftHoweverMuchItPings) {
  ScriptedMember deaf(loop);
  Result result;
  channel({deaf.endpoint()}).call(kPutPath, put_of("a"), {}, into(result));
  ASSERT_TRUE(run_until([&] { return deaf.is_dialled(); }));
  ASSERT_TRUE(hears(deaf, h2::frame(h2::kSettings, 0, 0)));
  for (int seconds = 0; seconds < 8; ++seconds) {  // 6 until it is asked, and 2 for its answer
    ASSERT_FALSE(result.status) << *result.status << " after " << seconds << " s";
    ASSERT_TRUE(hears(deaf, ""));
    time.pass(Duration::seconds(1));
  }
  ASSERT_TRUE(result.status);
  EXPECT_EQ(result.status->code(), Code::kUnavailable) << *result.status;
  EXPECT_THAT(result.status->message(), ::testing::HasSubstr("has been silent for 8000 ms"));
}

TEST_F(ChannelTest, ALargeAnswerMayDelayThatOfAPing) {
  ScriptedMember busy(loop);
  CallOptions patient;
  patient.timeout = Duration::micros(-1);
  Result result;
  channel({busy.endpoint()}).call(kRangePath, range_of("a"), patient, into(result));
  ASSERT_TRUE(run_until([&] { return busy.is_dialled(); }));
  ASSERT_TRUE(hears(busy, h2::frame(h2::kSettings, 0, 0)));
  const std::string message = h2::message(std::string(1900, 'x'));
  ASSERT_TRUE(hears(busy, h2::frame(h2::kHeaders, h2::kEndHeaders, 1, "\x88") +
                              h2::frame(h2::kData, 0, 1, message.substr(0, 5))));
  for (size_t at = 5; at < message.size(); at += 100) {
    time.pass(Duration::seconds(1));
    ASSERT_TRUE(hears(busy, h2::frame(h2::kData, 0, 1, message.substr(at, 100))));
  }
  ASSERT_TRUE(hears(busy, h2::frame(h2::kHeaders, h2::kEndHeaders | h2::kEndStream, 1,
                                    std::string("\0\x0bgrpc-status\x01"
                                                "0",
                                                15))));
  ASSERT_TRUE(ended(result));
  EXPECT_TRUE(result.status->is_ok()) << *result.status;
  EXPECT_EQ(result.response.size(), 1900u);
}

/// Its network threads answer pings, and its node hangs.
TEST_F(ChannelTest, AMemberThatAnswersNoCallIsLeftButNotForOneImpatientCaller) {
  Member one, two;
  Channel& to = channel({one.endpoint(), two.endpoint()});
  const auto call = [&]() -> Member* {
    CallOptions impatient;
    impatient.timeout = Duration::millis(300);
    Result result;
    to.call(kPutPath, put_of("a"), impatient, into(result));
    Member& taker = taker_of(one, two);
    EXPECT_TRUE(next<V3Write>(taker));
    time.pass(impatient.timeout);
    EXPECT_TRUE(result.status);
    EXPECT_EQ(result.status->code(), Code::kDeadlineExceeded);
    EXPECT_TRUE(next<CancelCall>(taker));
    return &taker;
  };
  Member* const silent = call();
  for (int i = 0; i < 3; ++i) EXPECT_EQ(call(), silent) << "for a second nobody can know";
  EXPECT_NE(call(), silent);
}

TEST_F(ChannelTest, WhatIsHeldByItsNatureIsNoReasonToLeaveAMember) {
  Member one, two;
  Channel& to = channel({one.endpoint(), two.endpoint()});
  CallOptions options;
  options.timeout = Duration::millis(1200);
  options.held = true;
  Result result;
  to.call(kRangePath, range_of("a"), options, into(result));
  const Member& member = taker_of(one, two);
  time.pass(options.timeout);
  EXPECT_TRUE(result.status);
  EXPECT_EQ(to.endpoint(), member.endpoint());
}

TEST_F(ChannelTest, AHeldCallGoesAlongWhenItsMemberIsLeft) {
  Member one, two;
  Channel& to = channel({one.endpoint(), two.endpoint()});
  CallOptions held, impatient;
  held.timeout = Duration::micros(-1);
  held.movable = held.repeatable = true;
  impatient.timeout = Duration::millis(300);
  Result waiting;
  to.call(kRangePath, range_of("held"), held, into(waiting));
  ASSERT_TRUE(run_until([&] { return !one.backend.idle() || !two.backend.idle(); }));
  Member& silent = one.backend.idle() ? two : one;
  Member& other = one.backend.idle() ? one : two;
  for (int i = 0; i < 10 && to.endpoint() != other.endpoint(); ++i) {
    Result result;
    to.call(kPutPath, put_of("a"), impatient, into(result));
    time.pass(impatient.timeout);
    ASSERT_TRUE(result.status);
  }
  const auto moved = next<V3Read>(other);
  ASSERT_TRUE(moved);
  answer(moved->call, RangeResponse());
  ASSERT_TRUE(ended(waiting));
  EXPECT_TRUE(waiting.status->is_ok()) << *waiting.status;
  EXPECT_NE(to.endpoint(), silent.endpoint());
}

TEST_F(ChannelTest, ACallMayItselfShowThatItsMemberMustBeLeft) {
  Member one, two;
  Channel& to = channel({one.endpoint(), two.endpoint()});
  CallOptions options;
  options.timeout = Duration::millis(1500);
  options.movable = options.repeatable = true;
  Result result;
  to.call(kRangePath, range_of("a"), options, into(result));
  const Member& silent = taker_of(one, two);
  time.pass(options.timeout);
  ASSERT_TRUE(ended(result));
  EXPECT_FALSE(result.status->is_ok());
  EXPECT_NE(to.endpoint(), silent.endpoint());
}

}  // namespace
}  // namespace rallypoint::client
