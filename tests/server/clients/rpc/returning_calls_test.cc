#include "server/clients/rpc/returning_calls.h"

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <random>

namespace rallypoint::server {
namespace {

using Try = ReturningCalls::Try;

constexpr Duration kReadPatience = Duration::seconds(700);
constexpr Instant kFirstTry{1'000'000};

/// The last of 20 calls, each of which is held and then stays away for `gap`.
Try last_of_refused_calls(Duration gap, const std::function<Try(Instant)>& make) {
  ReturningCalls calls;
  Try last;
  Instant now = kFirstTry;
  for (int i = 0; i < 20; ++i) {
    last = calls.on_arrival(make(now), now);
    now = now + last.hold;
    calls.on_refusal(last, now);
    now = now + gap;
  }
  return last;
}

Try read_without_deadline(Instant) {
  return {.hash = 1, .patience = kReadPatience};
}

/// No member is current, and the client can reach `reachable` of its `endpoints`. It has `callers` equal
/// calls open.
struct Outage {
  size_t endpoints, reachable, callers;
  Duration round_trip;

  /// How long the 100 tries of the first call to fail last. Seed 0 takes the endpoints in turn. With any
  /// other, further calls take turns in between.
  [[nodiscard]] Duration time_until_given_up(const Try& call, uint32_t seed) const {
    struct Caller {
      size_t tries = 0;
      ReturningCalls* member = nullptr;  ///< Set while a member holds the call.
      Try held;
    };
    std::vector<ReturningCalls> members(reachable);
    for (ReturningCalls& member : members) member.set_round_trip(round_trip);
    std::mt19937 random(seed);
    std::multimap<Instant, Caller> events;
    for (size_t i = 0; i < callers; ++i) events.insert({kFirstTry + Duration::millis(random() % 50), {}});
    for (size_t turn = 0;;) {
      auto [now, caller] = *events.begin();
      events.erase(events.begin());
      if (caller.member == nullptr) {
        caller.member = &members[(seed == 0 ? turn++ : random()) % reachable];
        caller.held = caller.member->on_arrival(call, now);
        events.insert({now + caller.held.hold, caller});
        continue;
      }
      std::exchange(caller.member, nullptr)->on_refusal(caller.held, now);
      if (++caller.tries == 100) return now - kFirstTry;
      const bool pauses = caller.tries % (endpoints / 2 + 1) == 0;
      events.insert({now + round_trip + Duration::micros(pauses ? 22'500 + random() % 5000 : 100), caller});
    }
  }
};

void expect_tries_to_last(const Try& call) {
  for (const size_t endpoints : {1, 3, 5})
    for (size_t reachable = 1; reachable <= endpoints; ++reachable)
      for (const size_t callers : {1, 2, 5, 20})
        for (const int64_t round_trip_ms : {0, 30, 200})
          for (uint32_t seed = 0; seed < 20; ++seed) {
            const Outage outage{endpoints, reachable, callers, Duration::millis(round_trip_ms)};
            EXPECT_GE(outage.time_until_given_up(call, seed), call.patience)
                << reachable << " of " << endpoints << " endpoints, round trip " << round_trip_ms << " ms, "
                << callers << " callers, seed " << seed;
          }
}

TEST(ReturningCalls, InAnOutageTheTriesLastUntilTheDeadline) {
  for (const Duration timeout : {Duration::seconds(10), Duration::seconds(600)})
    expect_tries_to_last({.hash = 1, .deadline = kFirstTry + timeout, .patience = timeout});
}

TEST(ReturningCalls, InAnOutageTheTriesWithoutADeadlineLastAsLongAsTheirPatience) {
  for (const Duration patience : {Duration::seconds(7), kReadPatience})
    expect_tries_to_last({.hash = 1, .patience = patience});
}

TEST(ReturningCalls, ABurstOfEqualCallsCountsOnce) {
  ReturningCalls calls;
  std::vector<Try> burst(50);
  for (Try& one : burst) one = calls.on_arrival(read_without_deadline(kFirstTry), kFirstTry);
  const Instant later = kFirstTry + ReturningCalls::kShortestHold;
  for (const Try& call : burst) calls.on_refusal(call, later);
  EXPECT_EQ(calls.on_arrival(read_without_deadline(later), later).refusals, 1U);
}

TEST(ReturningCalls, TriesOfOneCallHaveOneDeadline) {
  const auto retry = [](Instant) { return Try{.hash = 1, .deadline = Instant{60'000'000}}; };
  EXPECT_EQ(last_of_refused_calls(Duration::millis(26), retry).returns, 19U);
  EXPECT_EQ(last_of_refused_calls(Duration::millis(300), retry).returns, 0U) << "a loop with one context";
  const auto new_call = [](Instant now) {
    return Try{.hash = 1, .deadline = now + Duration::seconds(5), .patience = Duration::seconds(5)};
  };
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

TEST(ReturningCalls, OnlyANewerRevisionLowersTheCount) {
  ReturningCalls calls;
  const auto refusals_after = [&](int64_t revision) {
    calls.on_revision(revision);
    const Try call = calls.on_arrival(read_without_deadline(kFirstTry), kFirstTry);
    calls.on_refusal(call, kFirstTry);
    return call.refusals;
  };
  for (uint32_t i = 0; i < 4; ++i) EXPECT_EQ(refusals_after(7), i);
  EXPECT_EQ(refusals_after(0), 4U);
  EXPECT_EQ(refusals_after(8), 2U);
}

TEST(ReturningCalls, AWatchIsResetUnlessItMayBeTheRetryAfterAReset) {
  ReturningCalls calls;
  EXPECT_TRUE(calls.should_reset_watch(kFirstTry));
  EXPECT_FALSE(calls.should_reset_watch(kFirstTry + Duration::seconds(1)));
  EXPECT_TRUE(calls.should_reset_watch(kFirstTry + Duration::seconds(1)));
  EXPECT_TRUE(calls.should_reset_watch(kFirstTry + Duration::seconds(7)));
}

TEST(ReturningCalls, OnlyACallThatKeepsReturningShowsThatNoMemberServes) {
  ReturningCalls calls;
  calls.on_refusal({.hash = 1}, kFirstTry);
  calls.on_refusal({.hash = 2, .is_stream = true, .refusals = 9, .returns = 9}, kFirstTry);
  EXPECT_FALSE(calls.has_call_without_member(kFirstTry));
  calls.on_refusal({.hash = 3, .refusals = 9, .returns = 9}, kFirstTry);
  EXPECT_TRUE(calls.has_call_without_member(kFirstTry));
  EXPECT_FALSE(calls.has_call_without_member(kFirstTry + Duration::seconds(2)));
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
