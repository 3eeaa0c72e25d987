// Streams of a channel.
#include "client/lease.h"
#include "tests/client/support/channel_fixture.h"

namespace rallypoint::client {
namespace {

TEST_F(ChannelTest, ALeaseIsKeptThroughAnotherMemberIfOneKeepsSilent) {
  Member one, two;
  LeaseKeeper keeper(channel({one.endpoint(), two.endpoint()}), 5, Duration::seconds(6), time.now(),
                     [](const Status&) {});
  Member& silent = taker_of(one, two);
  EXPECT_TRUE(next<V3KeepAlive>(silent));
  time.pass(Duration::seconds(2));
  EXPECT_TRUE(next<V3KeepAlive>(silent));
  time.pass(Duration::seconds(2));
  const auto asked = next<V3KeepAlive>(&silent == &one ? two : one);
  ASSERT_TRUE(asked);
  EXPECT_EQ(asked->lease, 5);
}

TEST_F(ChannelTest, AStreamCarriesMessagesBothWaysAndEndsWithItsMember) {
  Member member;
  std::vector<std::string> got;
  std::optional<Status> end;
  WatchRequest request;
  request.mutable_create_request()->set_key("a");
  auto stream = channel({member.endpoint()})
                    .open(kWatchPath, request.SerializeAsString(), {},
                          {[&](std::string_view message) { got.emplace_back(message); },
                           [&](Status status) { end = std::move(status); }});
  const auto created = next<V3WatchMessage>(member);
  ASSERT_TRUE(created);
  request.mutable_progress_request();
  stream->send(request.SerializeAsString());
  ASSERT_TRUE(next<V3WatchMessage>(member));
  WatchResponse response;
  response.set_watch_id(5);
  for (int i = 0; i < 3; ++i)
    answer(created->call, server::WatchParts{{{0, Bytes(response.SerializeAsString())}}}, false);
  ASSERT_TRUE(run_until([&] { return got.size() == 3; }));
  EXPECT_FALSE(end);
  member.stop();
  ASSERT_TRUE(run_until([&] { return end.has_value(); }));
  EXPECT_EQ(end->code(), Code::kUnavailable);
}

TEST_F(ChannelTest, AStreamThatAMemberWithoutALeaderRefusesIsOpenedAgainAtAnother) {
  Member one, two;
  Channel& to = channel({one.endpoint(), two.endpoint()});
  std::optional<Status> end;
  WatchRequest request;
  request.mutable_create_request()->set_key("a");
  auto stream = to.open(kWatchPath, request.SerializeAsString(), {},
                        {{}, [&](Status status) { end = std::move(status); }});
  Member& first = taker_of(one, two);
  Member& second = &first == &one ? two : one;
  answer(next<V3WatchMessage>(first)->call, Status::unavailable("etcdserver: no leader"));
  ASSERT_TRUE(run_until([&] { return end.has_value(); }));
  EXPECT_EQ(*end, Status::unavailable("etcdserver: no leader"));
  auto again = to.open(kWatchPath, request.SerializeAsString(), {}, {{}, [](Status) {}});
  EXPECT_TRUE(next<V3WatchMessage>(second));
}

TEST_F(ChannelTest, AStreamThatIsDroppedFromItsOwnHandlerIsClosedAtTheServer) {
  Member member;
  std::shared_ptr<Stream> stream;
  int messages = 0;
  bool ended = false;
  WatchRequest request;
  request.mutable_create_request()->set_key("a");
  stream = channel({member.endpoint()})
               .open(kWatchPath, request.SerializeAsString(), {},
                     {[&](std::string_view) { ++messages, stream.reset(); }, [&](Status) { ended = true; }});
  const auto created = next<V3WatchMessage>(member);
  ASSERT_TRUE(created);
  server::WatchParts three;
  for (int i = 0; i < 3; ++i) three.parts.push_back({0, Bytes(WatchResponse().SerializeAsString())});
  answer(created->call, std::move(three), false);
  EXPECT_TRUE(next<CancelCall>(member));
  EXPECT_EQ(messages, 1);
  EXPECT_FALSE(ended);
}

}  // namespace
}  // namespace rallypoint::client
