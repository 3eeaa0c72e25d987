#include "server/coordination/restart_election.h"

#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

class AfterARestart : public testing::Test {
 protected:
  static constexpr Duration kHalfATimeout = Duration::millis(100);
  AfterARestart() { EXPECT_TRUE(cluster.settle()); }
  TestNodes cluster{{1, 2, 3}};
};

TEST_F(AfterARestart, OfAllMembersTheNewestLogLeadsAtOnce) {
  cluster.node(1).stopped = true;
  const uint64_t put = cluster.node(2).put("/key", "value");
  ASSERT_TRUE(cluster.run_until([&] { return cluster.node(2).answered(put); }));
  cluster.run(kHalfATimeout);
  cluster.node(1).stopped = false;
  for (auto& node : cluster.nodes) node->restart();
  cluster.run(kHalfATimeout);
  EXPECT_EQ(cluster.leader(), &cluster.node(2));
}

TEST_F(AfterARestart, OfTwoFollowersTheirLeaderHasTheWholeTimeout) {
  cluster.leader()->cut_off = true;
  for (auto& node : cluster.nodes)
    if (!node->cut_off) node->restart();
  cluster.run(kHalfATimeout);
  EXPECT_EQ(cluster.leader(), nullptr);
  EXPECT_TRUE(cluster.settle());
}

}  // namespace
}  // namespace rallypoint::server
