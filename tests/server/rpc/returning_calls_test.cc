#include "server/rpc/returning_calls.h"

#include <gtest/gtest.h>

#include <functional>

namespace rallypoint::server {
namespace {

/// The counts of the last of 20 calls, each of which arrives `gap` after the refusal of the one before.
ReturningCalls::Try last_of_refused_calls(Duration gap,
                                          const std::function<ReturningCalls::Try(Instant)>& make,
                                          int64_t members = 3) {
  ReturningCalls calls;
  ReturningCalls::Try last;
  Instant now{1'000'000};
  for (int i = 0; i < 20; ++i) {
    last = calls.on_arrival(make(now), members, now);
    now = now + Duration::millis(25);
    calls.on_refusal(last, now);
    now = now + gap;
  }
  return last;
}

TEST(ReturningCalls, TriesOfOneCallHaveOneDeadline) {
  const auto retry = [](Instant) { return ReturningCalls::Try{.hash = 1, .deadline = Instant{60'000'000}}; };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(26), retry).returns, 19U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(300), retry).returns, 0U) << "a loop with one context";
  const auto new_call = [](Instant now) {
    return ReturningCalls::Try{.hash = 1, .deadline = now + Duration::seconds(5)};
  };
  for (const int64_t gap_ms : {0, 25, 300})
    EXPECT_LT(last_of_refused_calls(Duration::millis(gap_ms), new_call).returns, ReturningCalls::kReturnsMin);
}

TEST(ReturningCalls, WithoutADeadlineOnlyTheClientsOwnPauseCounts) {
  const auto equal = [](Instant) { return ReturningCalls::Try{.hash = 1}; };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(26), equal).returns, 19U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(1), equal).returns, 0U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(300), equal).returns, 0U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(300), equal).refusals, 19U);
}

TEST(ReturningCalls, ACallReturnsLaterIfMoreMembersRefuseIt) {
  const auto equal = [](Instant) { return ReturningCalls::Try{.hash = 1}; };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(160), equal, /*members=*/5).returns, 19U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(160), equal, /*members=*/3).returns, 0U);
}

TEST(ReturningCalls, AClientWhoseOtherMembersAreDownPausesAfterEverySecondTry) {
  ReturningCalls calls;
  ReturningCalls::Try last;
  Instant now{1'000'000};
  for (int i = 0; i < 20; ++i) {
    last = calls.on_arrival({.hash = 1}, /*members=*/3, now);
    calls.on_refusal(last, now);
    now = now + Duration::millis(i % 2 == 0 ? 26 : 1);
  }
  EXPECT_EQ(last.returns, 10U);
}

TEST(ReturningCalls, AStreamReturnsAtOnceButNotAfterALongTime) {
  const auto stream = [](Instant) { return ReturningCalls::Try{.hash = 1, .is_stream = true}; };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(1), stream).returns, 19U);
  EXPECT_EQ(last_of_refused_calls(Duration::seconds(2), stream).refusals, 0U);
  const auto other = [](Instant now) {
    return ReturningCalls::Try{.hash = static_cast<uint64_t>(now.us), .is_stream = true};
  };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(1), other).refusals, 0U);
}

}  // namespace
}  // namespace rallypoint::server
