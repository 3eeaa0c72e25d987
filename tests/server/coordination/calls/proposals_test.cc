// server/coordination/calls/proposals.h: in which order a member proposes writes, and when it proposes them
// again.
#include "server/coordination/calls/proposals.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

#include "server/state/command.pb.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

TEST(Proposals, WritesThatHaveEndedAreNotKeptBehindAnOpenOne) {
  Proposals proposals{NodeId(1)};
  proposals.add({}, Proposals::Kind::kV3, "open", Instant{100});
  for (int i = 0; i < 1000; ++i) proposals.add({}, Proposals::Kind::kV3, "late", Instant{1});
  proposals.expire(Instant{1}, [](const Proposals::Waiter&, bool) { return false; });
  EXPECT_EQ(proposals.waiting(), 1U);
}

TEST(Proposals, AFirstTryThatIsRepeatedOrLateCountsAsSentBefore) {
  Proposals proposals{NodeId(1)};
  proposals.set_incarnation(1);
  pb::Command write;
  write.mutable_v3_write()->set_idempotency_key("client/5");
  write.mutable_v3_write()->set_answered_below(5);
  const auto first_sent_us_at = [&](int64_t us) {
    pb::Command proposed;
    EXPECT_TRUE(proposed.ParseFromString(proposals.take(Instant{us}).at(0).to_string()));
    return proposed.v3_write().first_sent_us();
  };
  proposals.add({}, Proposals::Kind::kV3, write.SerializeAsString(), Instant{9'000'000},
                {.is_retried = true});
  EXPECT_EQ(first_sent_us_at(10), 0U);
  proposals.again();
  EXPECT_EQ(first_sent_us_at(500), 500U);
  proposals.add({}, Proposals::Kind::kV3, write.SerializeAsString(), Instant{9'000'000},
                {.is_retried = true});
  EXPECT_EQ(first_sent_us_at(800'000), 800'000U);
}

class RepeatedProposals : public testing::Test {
 protected:
  static constexpr size_t kValueBytes = 50'000;

  RepeatedProposals() {
    for (const auto& node : cluster.nodes) {
      node->settings.raft.disk_stall_ticks = 10'000;
      node->settings.raft.uncommitted_bytes_max = 3 * kValueBytes;
      node->restart();
    }
    EXPECT_TRUE(cluster.settle());
    cluster.run(Duration::millis(100));
  }
  static uint64_t put(TestNode& node) { return node.put("/k", std::string(kValueBytes, 'v')); }
  void stall_disks(Duration time) {
    for (const auto& node : cluster.nodes) node->disk_holds = true;
    cluster.run(time);
    for (const auto& node : cluster.nodes) node->disk_holds = false;
  }
  size_t values_in_log_after(TestNode& node, uint64_t token) {
    EXPECT_TRUE(cluster.run_until([&] { return node.answered(token); }));
    cluster.run(Duration::millis(10));
    size_t bytes = 0;
    for (const raft::Entry& entry : cluster.leader()->durable_log().entries) bytes += entry.payload.size();
    return bytes / kValueBytes;
  }

  TestNodes cluster{{1, 2, 3}};
};

TEST_F(RepeatedProposals, AWriteThatWaitsForTheDiskIsForwardedAndLoggedOnce) {
  size_t forwarded = 0;
  cluster.lose = [&](const TestNode::Sent& sent) { return forwarded += sent.payload.size(), false; };
  put(*cluster.leader());
  const uint64_t token = put(cluster.follower());
  stall_disks(Duration::seconds(3));
  EXPECT_EQ(values_in_log_after(cluster.follower(), token), 2U);
  EXPECT_EQ(forwarded / kValueBytes, 1U);
}

TEST_F(RepeatedProposals, TheLeaderDropsCopiesFromAFollowerThatIsBehind) {
  TestNode& follower = cluster.follower();
  cluster.lose = [&](const TestNode::Sent& sent) {
    return sent.to == follower.id && sent.message &&
           std::holds_alternative<raft::AppendRequest>(sent.message->body);
  };
  const uint64_t token = put(follower);
  stall_disks(Duration::millis(1500));  // one copy comes before the write is applied, and one after
  cluster.run(Duration::millis(1500));
  cluster.lose = nullptr;
  EXPECT_EQ(values_in_log_after(follower, token), 1U);
}

TEST_F(RepeatedProposals, WritesThatWereLostOrRejectedAreProposedAgain) {
  TestNode& follower = cluster.follower();
  cluster.lose = [](const TestNode::Sent& sent) { return !sent.message; };
  const uint64_t lost = put(follower);
  cluster.run(Duration::millis(10));
  cluster.lose = nullptr;
  for (int i = 0; i < 12; ++i) put(follower);  // more than the leader may have uncommitted
  stall_disks(Duration::millis(100));
  cluster.run(Duration::seconds(20));
  EXPECT_EQ(values_in_log_after(follower, follower.tokens), 13U);
  EXPECT_TRUE(follower.answered(lost));
}

}  // namespace
}  // namespace rallypoint::server
