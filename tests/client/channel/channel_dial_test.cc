// How a channel finds a member.
#include "tests/client/support/channel_fixture.h"

namespace rallypoint::client {
namespace {

TEST_F(ChannelTest, AMemberThatIsNotThereIsPassedOver) {
  Member member;
  uint16_t dead = 0;
  {
    Member gone;
    dead = gone.port();
  }
  for (int i = 0; i < 6; ++i) {  // the order is random
    Result result;
    channel({"127.0.0.1:" + std::to_string(dead), member.endpoint()})
        .call(kPutPath, put_of("a"), {}, into(result));
    const auto write = next<V3Write>(member);
    ASSERT_TRUE(write);
    answer(write->call, PutResponse());
    ASSERT_TRUE(ended(result));
    EXPECT_TRUE(result.status->is_ok()) << *result.status;
  }
}

TEST_F(ChannelTest, WithNobodyThereTheCallSaysWhyAtItsDeadline) {
  uint16_t dead = 0;
  {
    Member gone;
    dead = gone.port();
  }
  Result result;
  channel({"127.0.0.1:" + std::to_string(dead)}).call(kPutPath, put_of("a"), {}, into(result));
  std::optional<Status> end;
  const auto stream = made->open(kWatchPath, {}, {}, {{}, [&](Status status) { end = std::move(status); }});
  ASSERT_TRUE(run_until([&] { return end.has_value(); })) << "it ends when all members have been tried";
  EXPECT_FALSE(result.status);
  time.pass(ChannelOptions().call_timeout);
  ASSERT_TRUE(result.status);
  EXPECT_EQ(result.status->code(), Code::kUnavailable);
  EXPECT_NE(result.status->message().find("127.0.0.1:" + std::to_string(dead) + " can't be reached"),
            std::string::npos)
      << *result.status;
}

TEST_F(ChannelTest, TheNextMemberIsDialledWhileTheFirstDialIsPending) {
  ScriptedMember one(loop), two(loop);
  Result result;
  channel({one.endpoint(), two.endpoint()}).call(kPutPath, put_of("a"), {}, into(result));
  ASSERT_TRUE(run_until([&] { return one.is_dialled() || two.is_dialled(); }));
  ScriptedMember& first = one.is_dialled() ? one : two;
  ScriptedMember& second = &first == &one ? two : one;
  EXPECT_FALSE(second.is_dialled());
  time.pass(Duration::millis(250));
  EXPECT_TRUE(run_until([&] { return second.is_dialled(); }));
  EXPECT_TRUE(hears(first, h2::frame(h2::kSettings, 0, 0)));
  EXPECT_EQ(made->endpoint(), first.endpoint()) << "a slow member may still win";
  made.reset();
}

TEST_F(ChannelTest, AFailFastCallNamesEveryEndpointWithoutWaitingForItsDeadline) {
  Member one, two;
  one.stop();
  two.stop();
  CallOptions options;
  options.fail_fast = true;
  Result result;
  channel({one.endpoint(), two.endpoint()}).call(kPutPath, put_of("a"), options, into(result));
  ASSERT_TRUE(ended(result));
  EXPECT_EQ(result.status->code(), Code::kUnavailable);
  for (const Member* member : {&one, &two})
    EXPECT_THAT(result.status->message(), ::testing::HasSubstr(member->endpoint() + " can't be reached"));
}

TEST_F(ChannelTest, OtherEndpointsHoldForADialThatIsUnderWay) {
  Member old, present;
  Channel& to = channel({old.endpoint()});
  Result result;
  to.call(kPutPath, put_of("a"), {}, into(result));
  to.set_endpoints({present.endpoint()});
  const auto write = next<V3Write>(present);
  ASSERT_TRUE(write);
  answer(write->call, PutResponse());
  ASSERT_TRUE(ended(result));
  EXPECT_EQ(to.endpoint(), present.endpoint());
}

TEST_F(ChannelTest, WithoutEndpointsADialMayFailAndACallWaitsForNewOnes) {
  ScriptedMember frozen(loop);
  Member member;
  Channel& to = channel({frozen.endpoint()});
  Result waits, refused;
  to.call(kPutPath, put_of("a"), {}, into(waits));
  ASSERT_TRUE(run_until([&] { return frozen.is_dialled(); }));
  to.set_endpoints({"a:b"});
  time.pass(ChannelOptions().dial_timeout);
  to.call(kPutPath, put_of("b"), {}, into(refused));
  ASSERT_TRUE(ended(refused));
  EXPECT_EQ(refused.status->code(), Code::kInvalidArgument);
  to.set_endpoints({member.endpoint()});
  const auto write = next<V3Write>(member);
  ASSERT_TRUE(write);
  answer(write->call, PutResponse());
  ASSERT_TRUE(ended(waits));
  EXPECT_TRUE(waits.status->is_ok()) << *waits.status;
}

}  // namespace
}  // namespace rallypoint::client
