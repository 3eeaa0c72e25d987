// Calls of a channel: answers, deadlines, cancellation and its end.
#include "tests/client/support/channel_fixture.h"

namespace rallypoint::client {
namespace {

TEST_F(ChannelTest, ACallIsAnswered) {
  Member member;
  Channel& to = channel({member.endpoint()});
  Result result;
  to.call(kPutPath, put_of("a"), {}, into(result));
  EXPECT_FALSE(result.status) << "never inside call()";
  const auto write = next<V3Write>(member);
  ASSERT_TRUE(write);
  PutResponse response;
  response.mutable_header()->set_revision(7);
  answer(write->call, response);
  ASSERT_TRUE(ended(result));
  EXPECT_EQ(*result.status, Status::ok());
  ASSERT_TRUE(response.ParseFromString(result.response));
  EXPECT_EQ(response.header().revision(), 7);
  EXPECT_EQ(to.endpoint(), member.endpoint());
}

TEST_F(ChannelTest, ErrorsComeWithTheirCodeAndText) {
  Member member;
  Result result;
  channel({"http://" + member.endpoint() + "/"}).call(kPutPath, put_of("a"), {}, into(result));
  const auto write = next<V3Write>(member);
  ASSERT_TRUE(write);
  answer(write->call, Status(Code::kFailedPrecondition, "100 % of \"it\"\n is gone: \xc3\xa4"));
  ASSERT_TRUE(ended(result));
  EXPECT_EQ(result.status->code(), Code::kFailedPrecondition);
  EXPECT_EQ(result.status->message(), "100 % of \"it\"\n is gone: \xc3\xa4");
  Result unknown;
  made->call("/etcdserverpb.KV/Nothing", {}, {}, into(unknown));
  ASSERT_TRUE(ended(unknown));
  EXPECT_EQ(unknown.status->code(), Code::kUnimplemented);
}

TEST_F(ChannelTest, WhatIsBegunInOneTurnLeavesTogether) {
  Member member;
  member.backend.answer_at_once = false;
  Channel& to = channel({member.endpoint()});
  Result first;
  to.call(kPutPath, put_of("first"), {}, into(first));
  answer(next<V3Write>(member)->call, PutResponse());
  ASSERT_TRUE(ended(first));
  const size_t before = member.backend.submit_count();
  std::vector<Result> results(100);
  for (Result& result : results) to.call(kPutPath, put_of("a"), {}, into(result));
  for (size_t i = 0; i < results.size(); ++i) {
    const auto write = next<V3Write>(member);
    ASSERT_TRUE(write);
    answer(write->call, PutResponse());
  }
  for (Result& result : results) ASSERT_TRUE(ended(result));
  EXPECT_LE(member.backend.submit_count() - before, 5u) << "the server found them in one read, or a few";
}

TEST_F(ChannelTest, ACallEndsAtItsDeadlineAndTheServerForgetsIt) {
  Member member;
  CallOptions options;
  options.timeout = Duration::seconds(5);
  Result result;
  channel({member.endpoint()}).call(kPutPath, put_of("a"), options, into(result));
  const auto write = next<V3Write>(member);
  ASSERT_TRUE(write);
  EXPECT_GT(write->timeout.us, 0);
  EXPECT_LE(write->timeout, options.timeout);
  time.pass(Duration::micros(options.timeout.us - 1));
  EXPECT_FALSE(result.status);
  time.pass(Duration::micros(1));
  ASSERT_TRUE(result.status);
  EXPECT_EQ(result.status->code(), Code::kDeadlineExceeded);
  EXPECT_TRUE(next<CancelCall>(member));
}

TEST_F(ChannelTest, ACancelledCallIsNotHeardOfAgain) {
  Member member;
  Result result;
  const CallId id = channel({member.endpoint()}).call(kPutPath, put_of("a"), {}, into(result));
  const auto write = next<V3Write>(member);
  ASSERT_TRUE(write);
  made->cancel(id);
  EXPECT_TRUE(next<CancelCall>(member));
  answer(write->call, PutResponse());
  Result later;
  made->call(kPutPath, put_of("b"), {}, into(later));
  answer(next<V3Write>(member)->call, PutResponse());
  ASSERT_TRUE(ended(later));
  EXPECT_FALSE(result.status);
}

TEST_F(ChannelTest, AnAnswerThatIsTooLongEndsItsCallAlone) {
  Member member;
  ChannelOptions options;
  options.message_bytes_max = 1000;
  Channel& to = channel({member.endpoint()}, options);
  Result large, small;
  to.call(kRangePath, range_of("large"), {}, into(large));
  RangeResponse response;
  response.add_kvs()->set_value(std::string(100'000, 'x'));
  answer(next<V3Read>(member)->call, response);
  ASSERT_TRUE(ended(large));
  EXPECT_EQ(large.status->code(), Code::kResourceExhausted);
  EXPECT_EQ(large.status->message(), "the answer is longer than 1000 bytes");
  to.call(kRangePath, range_of("small"), {}, into(small));
  answer(next<V3Read>(member)->call, RangeResponse());
  ASSERT_TRUE(ended(small));
  EXPECT_TRUE(small.status->is_ok()) << *small.status;
}

TEST_F(ChannelTest, AWrongEndpointIsAnErrorOfEveryCall) {
  for (const auto& [endpoint, why] : std::vector<std::pair<std::string, std::string>>{
           {"", "there is no host"},
           {"a:b", "\"b\" is no port from 1 to 65535"},
           {"a:70000", "\"70000\" is no port from 1 to 65535"},
           {"[::1:80", "the bracket of the IPv6 address is not closed"},
           {"https://[]:1", "there is no host"},
           {"a b:1", "the host has characters that no host has"}}) {
    Result result;
    channel({"127.0.0.1:1", endpoint}).call(kPutPath, {}, {}, into(result));
    ASSERT_TRUE(ended(result));
    EXPECT_EQ(*result.status, Status::invalid_argument("endpoint \"" + endpoint + "\": " + why +
                                                       "; it must be host:port or http://host:port"));
  }
  Result none;
  channel({}).call(kPutPath, {}, {}, into(none));
  ASSERT_TRUE(ended(none));
  EXPECT_EQ(none.status->code(), Code::kInvalidArgument);
}

TEST_F(ChannelTest, ItMayGoAwayWithItsCallsEvenFromTheirHandlers) {
  Member member;
  Channel& to = channel({member.endpoint()});
  Result second;
  std::optional<Status> stream_end;
  int first = 0;
  to.call(kPutPath, put_of("a"), {}, [&](Status, std::string) { ++first, made.reset(); });
  to.call(kPutPath, put_of("b"), {}, into(second));
  auto stream =
      to.open(kWatchPath, {}, {}, {nullptr, [&](Status status) { stream_end = std::move(status); }});
  answer(next<V3Write>(member)->call, PutResponse());
  ASSERT_TRUE(run_until([&] { return first == 1; }));
  ASSERT_TRUE(second.status && stream_end);
  EXPECT_EQ(second.status->code(), Code::kCancelled);
  EXPECT_EQ(stream_end->code(), Code::kCancelled);
  stream->send("nobody listens");
  stream.reset();
  run_until([&] { return loop.poll() == 0; });
}

}  // namespace
}  // namespace rallypoint::client
