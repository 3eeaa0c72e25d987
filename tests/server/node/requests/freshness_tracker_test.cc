#include "server/node/requests/freshness_tracker.h"

#include <gtest/gtest.h>

#include <deque>

namespace rallypoint::server {
namespace {

/// A member of a cluster that writes all the time.
class FreshnessTest : public testing::Test {
 protected:
  enum class Link : uint8_t { kWorks, kCut, kStalled };

  /// Each probe is answered within round_trip_, and applied after `delay`.
  void run(Duration time, Link link = Link::kWorks, Duration delay = {}) {
    for (const Instant end = now_ + time; now_ < end; now_ = now_ + Duration::millis(10)) {
      if (tracker_.take_probe_due(now_)) probes_.push_back(now_);
      if (link != Link::kCut && !probes_.empty()) tracker_.on_read_index(now_, round_trip_);
      if (link == Link::kWorks) facts_.applied = facts_.applied + 1;
      for (; link == Link::kWorks && !probes_.empty() && probes_.front() + delay <= now_; probes_.pop_front())
        tracker_.on_probe_applied(probes_.front());
      tracker_.update(facts_, now_);
    }
  }
  void expect(Freshness freshness, bool sends_away) const {
    EXPECT_EQ(describe(tracker_.state().freshness), describe(freshness));
    EXPECT_EQ(tracker_.state().sends_away, sends_away);
  }
  void SetUp() override { run(Duration::seconds(3)); }

  FreshnessTracker tracker_{Duration::seconds(1)};
  FreshnessTracker::Facts facts_;
  Instant now_{1'000'000};
  std::deque<Instant> probes_;
  Duration round_trip_;
};

TEST_F(FreshnessTest, RequestsWaitThroughAnElection) {
  run(Duration::millis(1990), Link::kCut);
  expect(Freshness::kCurrent, false);
}

TEST_F(FreshnessTest, TheLimitGrowsWithTheElectionTimeout) {
  tracker_ = FreshnessTracker(Duration::seconds(5));
  run(Duration::seconds(9), Link::kCut);
  expect(Freshness::kCurrent, false);
  run(Duration::seconds(2), Link::kCut);
  expect(Freshness::kNoContact, true);
}

TEST_F(FreshnessTest, AMemberThatOnlyLackedALeaderIsCurrentAtOnce) {
  run(Duration::millis(2510), Link::kCut);
  expect(Freshness::kNoContact, true);
  run(Duration::seconds(600), Link::kCut);
  EXPECT_GT(tracker_.lag(), Duration::seconds(600));
  run(Duration::millis(50), Link::kStalled);
  run(Duration::millis(10));
  expect(Freshness::kCurrent, false);
}

TEST_F(FreshnessTest, ProgressAloneProvesNothing) {
  run(Duration::millis(2510), Link::kWorks, Duration::seconds(3));
  for (int i = 0; i < 100; ++i) {
    expect(Freshness::kBehind, true);
    run(Duration::millis(100), Link::kWorks, Duration::seconds(3));
  }
}

TEST_F(FreshnessTest, AMemberThatWasBehindMustStayCloseForAWhile) {
  run(Duration::seconds(3), Link::kStalled);
  expect(Freshness::kStalled, true);
  run(Duration::seconds(10), Link::kWorks, Duration::seconds(1));
  expect(Freshness::kBehind, true);
  run(Duration::millis(1500));
  expect(Freshness::kBehind, true);
  run(Duration::millis(600));
  expect(Freshness::kCurrent, false);
}

TEST_F(FreshnessTest, TheWayBackAllowsForTheRoundTrip) {
  for (const Link fault : {Link::kStalled, Link::kCut})
    for (const int64_t milliseconds : {640, 1200}) {
      round_trip_ = Duration::millis(milliseconds);
      run(Duration::seconds(6), fault);
      EXPECT_FALSE(tracker_.state().is_current());
      run(Duration::seconds(8), Link::kWorks, round_trip_);
      expect(Freshness::kCurrent, false);
    }
}

TEST_F(FreshnessTest, APauseOfTheProcessIsNoLag) {
  now_ = now_ + Duration::seconds(4);
  run(Duration::millis(50), Link::kWorks, Duration::millis(20));
  expect(Freshness::kCurrent, false);
}

TEST_F(FreshnessTest, FollowersDoNotAllRefuseUnderOverload) {
  facts_.do_most_lag = true;
  run(Duration::seconds(5), Link::kWorks, Duration::seconds(3));
  expect(Freshness::kBehind, false);
  run(Duration::seconds(3), Link::kStalled);
  expect(Freshness::kStalled, true);
}

TEST_F(FreshnessTest, MissingDataOrRoomNeedsNoLag) {
  facts_.has_data = false;
  run(Duration::millis(10));
  expect(Freshness::kNoData, true);
  facts_.waits_for_room = true;
  run(Duration::millis(10));
  expect(Freshness::kNoRoom, true);
}

TEST_F(FreshnessTest, AMemberThatRefusesTheLeadersDataDoesNotWaitForAnElection) {
  facts_.time_without_room = Duration::millis(490);
  run(Duration::millis(10), Link::kStalled);
  expect(Freshness::kCurrent, false);
  facts_.time_without_room = Duration::millis(500);
  run(Duration::millis(10), Link::kStalled);
  expect(Freshness::kStalled, true);
  facts_.is_registered = false;
  run(Duration::millis(10), Link::kStalled);
  expect(Freshness::kStarting, true);
}

TEST_F(FreshnessTest, AStartingMemberKeepsItsClientsForAnElection) {
  tracker_ = FreshnessTracker(Duration::seconds(1));
  facts_.is_registered = false;
  run(Duration::seconds(1), Link::kCut);
  expect(Freshness::kStarting, false);
  run(Duration::seconds(2), Link::kCut);
  expect(Freshness::kStarting, true);
  facts_.may_others_serve = false;
  run(Duration::millis(10), Link::kCut);
  expect(Freshness::kStarting, false);
  facts_.is_registered = true;
  run(Duration::millis(10), Link::kStalled);
  expect(Freshness::kStarting, false);
  run(Duration::millis(10));
  expect(Freshness::kCurrent, false);
}

}  // namespace
}  // namespace rallypoint::server
