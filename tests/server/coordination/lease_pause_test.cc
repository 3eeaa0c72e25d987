// A lease lives as long as was promised, although a member is busy or suspended when it is renewed.
#include <gtest/gtest.h>

#include "tests/server/coordination/lease_cluster.h"

namespace rallypoint::server {
namespace {

class LeaseAndPause : public testing::Test {
 protected:
  static constexpr int64_t kLease = 7;
  static constexpr int64_t kTtlSeconds = 10;

  void SetUp() override {
    for (auto& node : cluster_.nodes) {
      node->settings.yield_steps = 1;
      node->settings.yield_interval = {};
      node->restart();
    }
    ASSERT_TRUE(cluster_.settle());
    cluster_.run(Duration::millis(100));
    cluster_.grant(*cluster_.leader(), kLease, kTtlSeconds);
    cluster_.run(Duration::seconds(1));
  }
  void expect_full_time_since(Instant asked) {
    ASSERT_TRUE(cluster_.run_until([&] { return !cluster_.has_lease(kLease); }));
    EXPECT_GE(cluster_.clock.now, asked + Duration::seconds(kTtlSeconds));
  }

  LeaseCluster cluster_{{1, 2, 3}};
};

TEST_F(LeaseAndPause, ARenewalThatArrivesInALongTurnCountsFromItsArrival) {
  TestNode& leader = *cluster_.leader();
  Instant asked;
  uint64_t renewal = 0;
  leader.in_yield = [&] {
    if (renewal != 0) return;
    asked = cluster_.clock.now = cluster_.clock.now + Duration::seconds(1);
    renewal = LeaseCluster::renew(leader, kLease);
  };
  leader.get("/a");
  ASSERT_TRUE(cluster_.run_until([&] { return leader.answered(renewal); }));
  expect_full_time_since(asked);
}

TEST_F(LeaseAndPause, AMemberThatIsElectedInALongTurnGainsNoTime) {
  TestNode &leader = *cluster_.leader(), &busy = cluster_.follower();
  Instant asked = cluster_.clock.now + Duration::seconds(1);
  bool is_handing_over = false;
  busy.in_yield = [&] {
    cluster_.run(Duration::millis(10));
    if (cluster_.clock.now < asked || std::exchange(is_handing_over, true)) return;
    asked = cluster_.clock.now;
    EXPECT_EQ(cluster_.renewed(leader, kLease), kTtlSeconds);
    leader.ask(V3MoveLeader{{}, busy.id.value(), Duration::seconds(5)});
  };
  for (int i = 0; i < 70; ++i) busy.get("/a", false);
  cluster_.step();
  busy.in_yield = nullptr;
  ASSERT_TRUE(busy.is_leader()) << "at the end of the same turn";
  expect_full_time_since(asked);
}

TEST_F(LeaseAndPause, ALeaderThatIsElectedAgainInALongTurnStampsNothingWithItsOldClock) {
  TestNode& busy = *cluster_.leader();
  TestNode* other = nullptr;
  Instant stamp, stamped_after;
  const auto let_others_lose_time = [&] {
    busy.cut_off = true;
    cluster_.clock.now = cluster_.clock.now + Duration::millis(400);
    ++cluster_.clock.boots;
    for (auto& node : cluster_.nodes)
      if (node.get() != &busy) node->restart();
    ASSERT_TRUE(cluster_.settle());
    other = cluster_.leader();
    stamped_after = cluster_.clock.now;
    EXPECT_EQ(cluster_.renewed(*other, kLease), kTtlSeconds);
    stamp = other->loop->machine().cluster_time();
    busy.cut_off = false;
  };
  int yields = 0;
  busy.in_yield = [&] {
    if (++yields == 1) let_others_lose_time();
    if (yields == 50) other->ask(V3MoveLeader{{}, busy.id.value(), Duration::seconds(5)});
    cluster_.run(Duration::millis(3));
  };
  const uint64_t put = busy.put("/a", "x");
  for (int i = 0; i < 50; ++i) busy.get("/a", false);
  const Term term = busy.durable_log().hard_state.term;
  cluster_.step();
  busy.in_yield = nullptr;
  ASSERT_TRUE(busy.is_leader() && term < busy.durable_log().hard_state.term) << "at the end of the same turn";
  ASSERT_TRUE(cluster_.run_until([&] { return busy.answered(put); }));
  EXPECT_LE(busy.loop->machine().cluster_time() - stamp, cluster_.clock.now - stamped_after);
}

class SuspendableClock final : public Clock {
 public:
  explicit SuspendableClock(const Clock& real) : real_(real) {}
  [[nodiscard]] Instant monotonic() const override { return real_.monotonic() - suspended; }
  [[nodiscard]] uint64_t machine() const override { return 99; }
  [[nodiscard]] int64_t wall_unix_ns() const override { return real_.wall_unix_ns(); }

  Duration suspended;

 private:
  const Clock& real_;
};

TEST(LeaseAndSuspension, ARenewalIsLoggedIfOnlyTheMembersOwnClockStoodStill) {
  LeaseCluster cluster({1, 2, 3});
  SuspendableClock clock(cluster.clock);
  cluster.nodes[2] =
      std::make_unique<TestNode>(NodeId(3), cluster.node(1).durable_log().snapshot.membership, clock);
  TestNode& member = cluster.node(3);
  ASSERT_TRUE(cluster.settle());
  cluster.leader()->ask(V3MoveLeader{{}, 1, Duration::seconds(5)});
  cluster.run(Duration::seconds(1));
  ASSERT_FALSE(member.is_leader());
  cluster.grant(member, 7, 10);
  ASSERT_EQ(cluster.renewed(member, 7), 10);

  member.stopped = true;
  clock.suspended = Duration::seconds(5);
  cluster.run(clock.suspended);
  member.stopped = false;
  const Instant asked = cluster.clock.now;
  ASSERT_EQ(cluster.renewed(member, 7), 10);
  ASSERT_TRUE(cluster.run_until([&] { return !cluster.has_lease(7); }));
  EXPECT_GE(cluster.clock.now, asked + Duration::seconds(10));
  cluster.nodes.clear();  // The member must not outlive its clock.
}

}  // namespace
}  // namespace rallypoint::server
