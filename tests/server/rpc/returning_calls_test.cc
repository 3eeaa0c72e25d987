#include "server/rpc/returning_calls.h"

#include <gtest/gtest.h>

#include <functional>
#include <random>

namespace rallypoint::server {
namespace {

using Try = ReturningCalls::Try;

constexpr Duration kPatience = Duration::seconds(700);
constexpr Instant kStart{1'000'000};

/// The last of 20 calls, each of which is held and then stays away for `gap`.
Try last_of_refused_calls(Duration gap, const std::function<Try(Instant)>& make) {
  ReturningCalls calls;
  Try last;
  Instant now = kStart;
  for (int i = 0; i < 20; ++i) {
    last = calls.on_arrival(make(now), {}, now);
    now = now + last.hold;
    calls.on_refusal(last, {}, now);
    now = now + gap;
  }
  return last;
}

Try read_without_deadline(Instant) {
  return {.hash = 1, .patience = kPatience};
}

/// No member is current, and the client can reach `reachable` of its `endpoints`.
struct Outage {
  size_t endpoints, reachable;
  Duration round_trip;

  /// How long the Go client's 100 tries last. Seed 0 takes the endpoints in turn, as a lone call does.
  [[nodiscard]] Duration time_until_given_up(const Try& call, uint32_t seed) const {
    std::vector<ReturningCalls> members(reachable);
    std::mt19937 random(seed);
    Instant now = kStart;
    for (size_t attempt = 0; attempt < 100; ++attempt) {
      if (attempt > 0 && attempt % (endpoints / 2 + 1) == 0) now = now + Duration::millis(25);
      ReturningCalls& member = members[(seed == 0 ? attempt : random()) % reachable];
      now = now + round_trip;
      const Try arrived = member.on_arrival(call, round_trip, now);
      now = now + arrived.hold;
      member.on_refusal(arrived, round_trip, now);
    }
    return now - kStart;
  }
};

void for_each_outage(const std::function<void(const Outage&, uint32_t seed)>& check) {
  for (const size_t endpoints : {1, 3, 5})
    for (size_t reachable = 1; reachable <= endpoints; ++reachable)
      for (const int64_t round_trip_ms : {0, 30, 200})
        for (uint32_t seed = 0; seed < 100; ++seed) {
          SCOPED_TRACE(testing::Message() << reachable << " of " << endpoints << " endpoints, round trip "
                                          << round_trip_ms << " ms, seed " << seed);
          check({endpoints, reachable, Duration::millis(round_trip_ms)}, seed);
        }
}

TEST(ReturningCalls, InAnOutageTheTriesLastUntilTheDeadline) {
  for_each_outage([](const Outage& outage, uint32_t seed) {
    for (const int64_t seconds : {2, 10, 60, 600}) {
      const Duration timeout = Duration::seconds(seconds);
      EXPECT_GE(outage.time_until_given_up({.hash = 1, .deadline = kStart + timeout}, seed), timeout);
    }
  });
}

TEST(ReturningCalls, InAnOutageTheTriesWithoutADeadlineLastAsLongAsTheirPatience) {
  for_each_outage([](const Outage& outage, uint32_t seed) {
    for (const Duration patience : {Duration::seconds(7), Duration::seconds(25), kPatience})
      EXPECT_GE(outage.time_until_given_up({.hash = 1, .patience = patience}, seed), patience);
  });
}

TEST(ReturningCalls, TriesOfOneCallHaveOneDeadline) {
  const auto retry = [](Instant) { return Try{.hash = 1, .deadline = Instant{60'000'000}}; };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(26), retry).returns, 19U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(300), retry).returns, 0U) << "a loop with one context";
  const auto new_call = [](Instant now) { return Try{.hash = 1, .deadline = now + Duration::seconds(5)}; };
  for (const int64_t gap_ms : {0, 25, 300})
    EXPECT_EQ(last_of_refused_calls(Duration::millis(gap_ms), new_call).hold, ReturningCalls::kShortestHold);
}

TEST(ReturningCalls, WithoutADeadlineOnlyTheClientsOwnPauseCounts) {
  EXPECT_EQ(last_of_refused_calls(Duration::millis(26), read_without_deadline).returns, 19U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(1), read_without_deadline).returns, 0U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(300), read_without_deadline).returns, 0U);
}

TEST(ReturningCalls, ALoopThatAnotherMemberServesIsHeldBriefly) {
  const auto hold = [](int64_t gap_ms) {
    return last_of_refused_calls(Duration::millis(gap_ms), read_without_deadline).hold;
  };
  EXPECT_EQ(hold(1), ReturningCalls::kShortestHold);
  EXPECT_EQ(hold(200), Duration::millis(400));
  EXPECT_EQ(hold(2000), ReturningCalls::kShortestHold);
}

TEST(ReturningCalls, OnlyANewerRevisionShowsThatAnotherMemberServes) {
  ReturningCalls calls;
  const auto refusals_after = [&](int64_t revision) {
    calls.on_revision(revision);
    const Try call = calls.on_arrival(read_without_deadline(kStart), {}, kStart);
    calls.on_refusal(call, {}, kStart);
    return call.refusals;
  };
  EXPECT_EQ(refusals_after(7), 0U);
  EXPECT_EQ(refusals_after(7), 1U);
  EXPECT_EQ(refusals_after(0), 2U);
  EXPECT_EQ(refusals_after(8), 0U);
}

TEST(ReturningCalls, AStreamReturnsAtOnceButNotAfterALongTime) {
  const auto stream = [](Instant) { return Try{.hash = 1, .is_stream = true}; };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(1), stream).returns, 19U);
  EXPECT_EQ(last_of_refused_calls(Duration::seconds(2), stream).refusals, 0U);
  const auto other = [](Instant now) {
    return Try{.hash = static_cast<uint64_t>(now.us), .is_stream = true};
  };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(1), other).refusals, 0U);
}

}  // namespace
}  // namespace rallypoint::server
