// server/coordination/cluster_clock.h: how the cluster's time goes on over outages and changes of the leader.
#include "server/coordination/cluster_clock.h"

#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

constexpr Duration kElection = Duration::seconds(1);

TEST(ClusterClock, GoesOnFromTheLastStamp) {
  ClusterClock clock(kElection, {Instant{100}, Instant{4'700'000}});
  EXPECT_EQ(clock.now(Instant{5'000'000}).us, 300'100);
  clock.reached({Instant{200'000}, Instant{5'100'000}});
  EXPECT_EQ(clock.now(Instant{5'100'000}).us, 400'100) << "an entry that is applied late says nothing";
  clock.logged({Instant{1'000'000}, Instant{6'000'000}});
  EXPECT_EQ(clock.now(Instant{6'500'000}).us, 1'500'000);
  EXPECT_EQ(clock.now(Instant{99'000'000}).us, 4'000'000)
      << "a long outage counts as a second and two elections";
}

TEST(ClusterClock, TimeThatALeaderHasLostIsNotMadeUpFor) {
  ClusterClock clock(kElection, {Instant{1'000'000}, Instant{1'000'000}});
  clock.logged({Instant{1'200'000}, Instant{3'000'000}});
  clock.take_office(Instant{3'100'000}, Instant{1'200'000});
  EXPECT_EQ(clock.now(Instant{3'100'000}).us, 1'300'000);
}

TEST(ClusterClock, ALeaderGoesOnFromASnapshotThatItHasLoaded) {
  ClusterClock clock(kElection, {Instant{1'000'000}, Instant{1'000'000}});
  clock.take_office(Instant{1'000'000}, Instant{1'000'000});
  clock.reached({Instant{60'000'000}, Instant{1'100'000}});
  EXPECT_EQ(clock.now(Instant{1'200'000}).us, 60'100'000);
}

TEST(ClusterClock, ALeaderCountsByItselfAndWaitsAfterAnOutage) {
  const ClusterClock::Stamp start{Instant{1'000'000}, Instant{6'000'000}};
  ClusterClock clock(kElection, start);
  clock.take_office(Instant{8'000'000}, start.time);
  EXPECT_EQ(clock.now(Instant{8'000'000}).us, 3'000'000);
  EXPECT_FALSE(clock.may_end_leases(Instant{8'999'999})) << "whoever could not renew for two seconds has one";
  EXPECT_TRUE(clock.may_end_leases(Instant{9'000'000}));
  for (int64_t us = 8'000'000; us <= 20'000'000; us += 100'000) {
    clock.lead(Instant{us});
    clock.reached({Instant{us - 5'010'000}, Instant{us}});  // its own entry, 10 ms later
  }
  EXPECT_EQ(clock.now(Instant{20'000'000}).us, 15'000'000);
}

TEST(ClusterClock, AnOutageBeginsWithTheNewestEntryNotWithTheLastKnownTime) {
  ClusterClock clock(kElection, {Instant{1'000'000}, Instant{6'000'000}});
  clock.take_office(Instant{7'500'000}, Instant{1'900'000});
  EXPECT_EQ(clock.now(Instant{7'500'000}).us, 2'500'000);
  EXPECT_FALSE(clock.may_end_leases(Instant{7'799'999})) << "0.6 s without an entry";
  EXPECT_TRUE(clock.may_end_leases(Instant{7'800'000}));
}

TEST(ClusterClock, WhatALeaderCountedWithoutStampsEndsWithItsOffice) {
  const ClusterClock::Stamp start{Instant{1'000'000}, Instant{1'000'000}};
  ClusterClock clock(kElection, start);
  clock.take_office(Instant{1'000'000}, start.time);
  for (int64_t us = 1'000'000; us <= 600'000'000; us += 100'000) clock.lead(Instant{us});
  EXPECT_EQ(clock.now(Instant{600'000'000}).us, 600'000'000);
  clock.leave_office();
  // Another member leads meanwhile. It knew nothing of these ten minutes.
  clock.logged({Instant{4'000'000}, Instant{601'000'000}});
  EXPECT_EQ(clock.now(Instant{602'000'000}).us, 5'000'000);
  clock.take_office(Instant{602'000'000}, Instant{4'500'000});
  EXPECT_EQ(clock.now(Instant{602'000'000}).us, 5'000'000);
}

TEST(ClusterClock, ALeaderThatIsAlwaysHeldUpDoesNotWaitForEver) {
  const ClusterClock::Stamp start{Instant{1'000'000}, Instant{1'000'000}};
  ClusterClock clock(kElection, start);
  clock.take_office(Instant{1'000'000}, start.time);
  int may_end = 0;
  for (int turn = 1; turn <= 100; ++turn) {
    const Instant now{1'000'000 + turn * 300'000};
    clock.lead(now);
    may_end += clock.may_end_leases(now) ? 1 : 0;
  }
  EXPECT_GE(may_end, 30);
}

TEST(ClusterClock, ASecondOutageIsWaitedForIfLeasesCouldEndInBetween) {
  const ClusterClock::Stamp start{Instant{1'000'000}, Instant{1'000'000}};
  ClusterClock clock(kElection, start);
  clock.take_office(Instant{1'000'000}, start.time);
  for (int64_t us = 4'000'000; us <= 6'000'000; us += 100'000) clock.lead(Instant{us});
  EXPECT_TRUE(clock.may_end_leases(Instant{6'000'000}));
  clock.lead(Instant{9'000'000});
  EXPECT_FALSE(clock.may_end_leases(Instant{10'499'999}));
  EXPECT_TRUE(clock.may_end_leases(Instant{10'500'000}));
}

}  // namespace
}  // namespace rallypoint::server
