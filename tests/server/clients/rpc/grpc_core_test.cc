// One connection without its socket, on a clock that the test moves: deadlines to the microsecond, and what is kept for
// calls that have ended.
#include "server/clients/rpc/grpc_core.h"

#include "server/clients/api/v3/services.h"
#include "server/clients/rpc/input_pacer.h"
#include "tests/support/http2_fixture.h"

namespace rallypoint::server {
namespace {

class GrpcCoreAlone : public testing::Test, public GrpcCore::Host {
 protected:
  GrpcCoreAlone() {
    register_v3_services(table_, {});
    core_ = std::make_unique<GrpcCore>(*this, table_, GrpcLimits());
    core_->receive(std::string(h2::kPreface) + h2::frame(h2::kSettings, 0, 0) + h2::frame(h2::kWindowUpdate, 0, 0, h2::number32(1 << 30)));
  }
  ~GrpcCoreAlone() override { core_->lost(); }

  /// A field that no table remembers.
  static std::string literal(std::string_view name, std::string_view value) {
    std::string bytes(1, '\0');
    for (std::string_view text : {name, value}) bytes += static_cast<char>(text.size()), bytes += text;
    return bytes;
  }
  int32_t call(std::string_view path, const google::protobuf::MessageLite& request, std::string_view timeout) {
    const int32_t stream = next_stream_;
    next_stream_ += 2;
    std::string block = literal(":method", "POST") + literal(":scheme", "http") + literal(":authority", "a") + literal(":path", path) + literal("content-type", "application/grpc");
    if (!timeout.empty()) block += literal("grpc-timeout", timeout);
    core_->receive(h2::frame(h2::kHeaders, h2::kEndHeaders, stream, block) + h2::frame(h2::kData, h2::kEndStream, stream, h2::message(request.SerializeAsString())));
    return stream;
  }
  static etcdserverpb::RangeRequest range() {
    etcdserverpb::RangeRequest request;
    request.set_key("a");
    return request;
  }
  void answer_all() {
    for (Request& request : std::exchange(requests, {})) {
      if (!std::holds_alternative<V3Read>(request)) continue;
      Reply reply;
      reply.token = std::get<V3Read>(request).call.token;
      reply.body = Bytes();
      core_->on_reply(std::move(reply));
    }
  }
  std::string output() {
    std::string all;
    for (std::string part; core_->produce(part), !part.empty(); part.clear()) all += part;
    return all;
  }

  std::unique_ptr<GrpcCore> core_;
  std::vector<Request> requests;
  Instant clock{1'000'000};
  std::optional<Instant> armed;

 private:
  ReplySink* sink() override { return nullptr; }
  uint64_t make_token() override { return ++token_; }
  void submit(Request&& request) override { requests.push_back(std::move(request)); }
  Backend& backend() override { return backend_; }
  Instant now() const override { return clock; }
  void arm(Instant at) override { armed = at; }

  FakeBackend backend_;
  RpcTable table_;
  uint64_t token_ = 0;
  int32_t next_stream_ = 1;
};

TEST_F(GrpcCoreAlone, ADeadlineIsExact) {
  call(kRangePath, range(), "1500u");
  call(kRangePath, range(), "1m");
  output();
  EXPECT_EQ(armed, clock + Duration::micros(1000)) << "the earlier one";
  ASSERT_EQ(requests.size(), 2u);
  EXPECT_EQ(std::get<V3Read>(requests[0]).timeout, Duration::micros(1500));
  clock = clock + Duration::micros(1499);
  core_->on_time(clock);
  EXPECT_THAT(output(), testing::Not(testing::IsEmpty()));
  EXPECT_EQ(core_->calls(), 1u);
  clock = clock + Duration::micros(1);
  core_->on_time(clock);
  EXPECT_THAT(output(), testing::Not(testing::IsEmpty()));
  EXPECT_EQ(core_->calls(), 0u);
}

TEST_F(GrpcCoreAlone, DeadlinesOfAnsweredCallsAreForgotten) {
  for (int i = 0; i < 100'000; ++i) {
    call(kRangePath, range(), "99999999H");
    ASSERT_EQ(requests.size(), 1u);
    answer_all();
    output();
    ASSERT_LE(core_->timers(), 1000u) << "after " << i << " calls";
  }
  EXPECT_EQ(core_->calls(), 0u);
}

TEST_F(GrpcCoreAlone, DeadlinesOfOpenCallsAreNot) {
  for (int i = 0; i < 2000; ++i) call(kRangePath, range(), "5S");
  output();
  EXPECT_EQ(core_->calls(), 2000u);
  clock = clock + Duration::seconds(5);
  core_->on_time(clock);
  output();
  EXPECT_EQ(core_->calls(), 0u);
}

TEST_F(GrpcCoreAlone, AnEarlierDeadlineThanTheOneThatIsArmedIsArmed) {
  call(kRangePath, range(), "10S");
  call(kRangePath, range(), "1S");
  EXPECT_EQ(armed, clock + Duration::seconds(1));
  armed.reset();
  call(kRangePath, range(), "5S");
  EXPECT_FALSE(armed);
  core_->on_time(clock = clock + Duration::seconds(1));
  EXPECT_EQ(armed, clock + Duration::seconds(4)) << "the next one after that";
}

TEST_F(GrpcCoreAlone, TheLongestDeadlinesFitAClockOfNanoseconds) {
  for (const char* timeout : {"99999999H", "2562048H"}) {  // the second is Go's largest duration
    call(kRangePath, range(), timeout);
    EXPECT_LT(armed->us, INT64_MAX / 2000);
    EXPECT_GT(*armed, clock + Duration::seconds(1'000'000'000));
  }
}

TEST_F(GrpcCoreAlone, AClientMayPingAfterEveryAnswer) {
  for (int i = 0; i < 8000; ++i) {
    call(kRangePath, range(), "");
    answer_all();
    output();
    ASSERT_TRUE(core_->receive(h2::frame(h2::kPing, 0, 0, "12345678"))) << i;
  }
}

TEST_F(GrpcCoreAlone, AClientThatCancelsTooFastIsPausedAndKeepsItsConnection) {
  uint32_t cancelled = 0;
  for (; cancelled < 50'000 && !core_->pause_if_too_fast(); ++cancelled) {
    ASSERT_TRUE(core_->receive(h2::frame(h2::kReset, 0, call(kRangePath, range(), ""), h2::number32(NGHTTP2_CANCEL))));
    requests.clear();
  }
  EXPECT_EQ(cancelled, GrpcLimits().resets_burst_max + 1);
  ASSERT_EQ(armed, clock + Duration::micros(100));
  core_->on_time(clock = *armed);
  EXPECT_FALSE(core_->pause_if_too_fast());
}

TEST_F(GrpcCoreAlone, OnlyMissedShortDeadlinesPauseTheInput) {
  call(kRangePath, range(), "100u");
  answer_all();
  EXPECT_FALSE(core_->pause_if_too_fast());
  for (const std::string_view timeout : {"1S", "100u"}) {
    for (int i = 0; i < 500; ++i) call(kRangePath, range(), timeout);
    core_->on_time(clock = clock + Duration::seconds(1));
    EXPECT_EQ(core_->pause_if_too_fast(), timeout == "100u");
  }
  ASSERT_EQ(armed, clock + GrpcLimits().pause_max);
  core_->on_time(clock = *armed);
  EXPECT_FALSE(core_->pause_if_too_fast());
}

TEST(InputPacer, SlowsAFloodOnlyWhileOthersAreActive) {
  InputPacer pacer;
  const Instant now{1}, later = now + InputPacer::kActiveFor;
  EXPECT_EQ(pacer.next_turn(1, now).pause.us, 0);
  pacer.on_parsed(InputPacer::kFloodFrames);
  EXPECT_GT(pacer.next_turn(2, now).pause.us, 0);
  EXPECT_EQ(pacer.next_turn(2, later).pause.us, 0);
}

TEST(InputPacer, LeavesAnOverloadedConnectionToTheNode) {
  InputPacer pacer;
  pacer.set_overloaded(true);
  EXPECT_FALSE(pacer.must_share(1, Instant{1}));
  pacer.set_overloaded(false);
  EXPECT_TRUE(pacer.must_share(2, Instant{2}));
}

TEST(InputPacer, IsBehindUntilTheSocketIsEmpty) {
  InputPacer pacer;
  const Instant later = Instant{1} + InputPacer::kBehindAfter;
  EXPECT_FALSE(pacer.is_behind(Instant{1}));
  EXPECT_TRUE(pacer.is_behind(later));
  pacer.on_drained();
  EXPECT_FALSE(pacer.is_behind(later));
}

TEST(InputPacer, ABacklogLastsWhileInputIsUnreadOrStreamsAreUsedUp) {
  InputPacer pacer;
  Instant now{1};
  const auto age_after = [&](int seconds, bool is_drained, bool lacks_streams) {
    Duration age;
    for (int i = 0; i < 10 * seconds; ++i) {
      age = pacer.backlog_age(lacks_streams, now = now + Duration::millis(100));
      if (is_drained) pacer.on_drained();
    }
    return age;
  };
  EXPECT_EQ(age_after(5, /*is_drained=*/true, /*lacks_streams=*/false), Duration());
  EXPECT_EQ(age_after(5, /*is_drained=*/false, /*lacks_streams=*/false), Duration::millis(4900));
  EXPECT_EQ(age_after(5, /*is_drained=*/true, /*lacks_streams=*/true), Duration::millis(9900));
  EXPECT_EQ(age_after(2, /*is_drained=*/true, /*lacks_streams=*/false), Duration());
}

TEST(InputPacer, RemembersAFloodBetweenBurstsButDoesNotAddUpSmallOnes) {
  InputPacer pacer;
  auto is_paced_after = [&, others = uint64_t{0}](uint64_t frames, Instant now) mutable {
    pacer.on_parsed(frames);
    pacer.on_drained();
    return pacer.may_be_flooding() && pacer.next_turn(++others, now).pause.us != 0;
  };
  const Instant start{1};
  for (int i = 0; i < 3; ++i) EXPECT_FALSE(is_paced_after(InputPacer::kFloodFrames - 1, start));
  EXPECT_TRUE(is_paced_after(InputPacer::kFloodFrames, start));
  EXPECT_TRUE(is_paced_after(2, start + Duration::millis(500)));
  EXPECT_FALSE(is_paced_after(2, start + InputPacer::kFloodMemory));
}

TEST_F(GrpcCoreAlone, ALostClientLeavesNothingBehind) {
  call(kRangePath, range(), "");
  core_->lost();
  EXPECT_TRUE(core_->is_over());
  ASSERT_EQ(requests.size(), 2u);
  EXPECT_EQ(std::get<CancelCall>(requests[1]).call.token, std::get<V3Read>(requests[0]).call.token);
  EXPECT_FALSE(core_->receive(h2::frame(h2::kPing, 0, 0, "12345678")));
}

}  // namespace
}  // namespace rallypoint::server
