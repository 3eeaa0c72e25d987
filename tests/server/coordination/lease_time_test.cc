// How long leases and v2 keys live in a cluster that has troubles: whole nodes on one thread, in virtual
// time.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <set>

#include "tests/server/coordination/lease_cluster.h"

namespace rallypoint::server {
namespace {

TEST(LeaseTime, EndsThoughTheNodeRestartsAllTheTime) {
  for (const auto& [ttl_s, period_ms] : {std::pair(6, 2000), std::pair(60, 2000), std::pair(30, 700)}) {
    SCOPED_TRACE(ttl_s);
    LeaseCluster cluster({1});
    cluster.expect_end(ttl_s, Duration::millis(period_ms), [&] {
      cluster.node(1).stopped = true;
      cluster.run(Duration::millis(200));
      cluster.node(1).restart();
      cluster.node(1).stopped = false;
    });
  }
}

TEST(LeaseTime, EndsThoughAllMembersRestartAllTheTime) {
  LeaseCluster cluster({1, 2, 3});
  cluster.expect_end(20, Duration::seconds(3), [&] {
    for (auto& node : cluster.nodes) node->stopped = true;
    cluster.run(Duration::millis(200));
    for (auto& node : cluster.nodes) node->restart(), node->stopped = false;
  });
}

TEST(LeaseTime, EndsThoughTheLeaderChangesAllTheTime) {
  for (const auto& [ttl_s, period_ms] :
       {std::pair(20, 5000), std::pair(60, 40'000), std::pair(60, 1500), std::pair(10, 700)}) {
    SCOPED_TRACE(period_ms);
    LeaseCluster cluster({1, 2, 3});
    TestNode* away = nullptr;
    cluster.expect_end(ttl_s, Duration::millis(period_ms), [&] {
      if (away != nullptr) away->cut_off = false;
      away = cluster.leader();
      if (away != nullptr) away->cut_off = true;
    });
  }
}

TEST(LeaseTime, EndsInTimeAfterItsLastRenewalThoughTheLeaderChanges) {
  LeaseCluster cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  cluster.grant(*cluster.leader(), 7, 20);
  Instant last;
  for (int i = 0; i < 3; ++i) {
    cluster.run(Duration::seconds(6));
    ASSERT_EQ(cluster.renewed(*cluster.leader(), 7), 20);
    last = cluster.clock.now;
  }
  for (TestNode* away = nullptr; cluster.has_lease(7);) {
    ASSERT_LT(cluster.clock.now, last + Duration::millis(22'400));
    if (away != nullptr) away->cut_off = false;
    away = cluster.leader();
    away->cut_off = true;
    for (const Instant until = cluster.clock.now + Duration::seconds(5);
         cluster.has_lease(7) && cluster.clock.now < until;)
      cluster.step();
  }
  EXPECT_GE(cluster.clock.now, last + Duration::seconds(20));
}

TEST(LeaseTime, OneThatIsRenewedThroughOthersOutlivesTheLeadersStalledDisk) {
  LeaseCluster cluster({1, 2, 3});
  for (auto& node : cluster.nodes)
    node->settings.raft.disk_stall_ticks = 0, node->restart();  // it keeps its office
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& leader = *cluster.leader();
  TestNode& follower = cluster.follower();
  cluster.grant(follower, 7, 3);
  leader.disk_holds = true;
  for (int second = 0; second < 8; ++second) {
    cluster.run(Duration::seconds(1));
    follower.put("/busy", "x");
    EXPECT_EQ(cluster.renewed(follower, 7), 3) << "after " << second + 1 << " s";
  }
  leader.disk_holds = false;
  cluster.run(Duration::seconds(1));
  EXPECT_EQ(cluster.renewed(follower, 7), 3);
  EXPECT_TRUE(leader.is_leader());
}

TEST(LeaseTime, AStallOfAMajorityOfDisksCountsAsAnOutage) {
  for (const ClusterVersion version : {ClusterVersion::k1, kNewestClusterVersion}) {
    for (const bool leader_stalls : {true, false}) {
      LeaseCluster cluster({1, 2, 3}, [&](uint64_t) {
        StateSettings settings;
        settings.newest = version;
        return settings;
      });
      for (auto& node : cluster.nodes) node->settings.raft.disk_stall_ticks = 300, node->restart();
      ASSERT_TRUE(cluster.settle());
      cluster.run(Duration::millis(100));
      TestNode& leader = *cluster.leader();
      cluster.grant(leader, 7, 4);
      for (auto& node : cluster.nodes) node->disk_holds = leader_stalls || node.get() != &leader;
      leader.put("/waits", "x");
      cluster.run(Duration::seconds(1));
      // On a busy machine, the members also miss ticks.
      for (int turn = 0; turn < 70; ++turn) {
        cluster.clock.now = cluster.clock.now + Duration::millis(100);
        cluster.step();
      }
      EXPECT_TRUE(leader.is_leader());
      for (auto& node : cluster.nodes) node->disk_holds = false;
      cluster.run(Duration::millis(300));
      EXPECT_EQ(cluster.renewed(leader, 7), 4) << static_cast<int>(version) << " " << leader_stalls;
    }
  }
}

TEST(LeaseTime, EndsThoughAllSyncsAreSlow) {
  using Times = std::pair<int64_t, int64_t>;
  for (const ClusterVersion version : {ClusterVersion::k1, kNewestClusterVersion}) {
    for (Times sync_ms : {Times{1200, 600}, Times{1000, 1000}, Times{1500, 1500}}) {
      SCOPED_TRACE(testing::Message()
                   << "version " << static_cast<int>(version) << ", " << sync_ms.first << " ms");
      LeaseCluster cluster({1}, [&](uint64_t) {
        StateSettings settings;
        settings.newest = version;
        return settings;
      });
      TestNode& node = *cluster.nodes.front();
      node.settings.raft.disk_stall_ticks = 0;  // It must not step down.
      node.restart();
      ASSERT_TRUE(cluster.settle());
      cluster.run(Duration::millis(100));
      cluster.grant(node, 7, 3);
      node.disk_holds = true;
      for (int sync = 0; sync < 25 && cluster.has_lease(7); ++sync) {
        const raft::WriteNumber covered = node.written;
        node.put("/load", "x");
        cluster.run(Duration::millis(sync_ms.first));
        node.post(raft::Persisted{covered});
        node.put("/load", "x");
        cluster.step();
        std::swap(sync_ms.first, sync_ms.second);
      }
      EXPECT_FALSE(cluster.has_lease(7));
    }
  }
}

TEST(LeaseTime, OneThatIsRenewedOutlivesLeadersThatFreeze) {
  LeaseCluster cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  cluster.grant(*cluster.leader(), 7, 2);
  for (int i = 0; i < 20; ++i) {
    TestNode& frozen = *cluster.leader();
    frozen.stopped = true;
    for (int renewals = 0; renewals < 4; ++renewals) {
      EXPECT_EQ(cluster.renewed(cluster.follower(), 7, Duration::seconds(1)), 2);
      cluster.run(Duration::millis(600));
    }
    frozen.stopped = false;  // it believes that it leads, and that the lease's time is over
    cluster.run(Duration::millis(600));
    ASSERT_TRUE(cluster.settle());
  }
}

TEST(LeaseTime, OneThatIsRenewedOutlivesWrongClocks) {
  LeaseCluster cluster({1});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& node = cluster.node(1);
  cluster.grant(node, 7, 6);
  for (int i = 0; i < 10; ++i) {
    cluster.clock.wall_is_ahead = Duration::seconds(i % 2 == 0 ? 86'400 : -86'400);
    if (i % 3 == 0)
      cluster.clock.boots++,
          cluster.clock.now = cluster.clock.now + Duration::seconds(3600);  // another machine's
    cluster.run(Duration::seconds(1));
    node.restart();
    cluster.run(Duration::seconds(1));
    ASSERT_EQ(cluster.renewed(node, 7), 6);
  }
}

/// Whoever led for long without having to say what time it is must not end what others have granted since.
TEST(LeaseTime, OneThatIsRenewedOutlivesTheReturnOfALeaderThatWasIdle) {
  LeaseCluster cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::seconds(120));
  TestNode& idle = *cluster.leader();
  idle.ask(V3MoveLeader{{}, cluster.follower().id.value(), Duration::seconds(5)});
  ASSERT_TRUE(cluster.run_until([&] { return cluster.leader() != nullptr && !idle.is_leader(); }));
  cluster.grant(*cluster.leader(), 7, 20);
  cluster.run(Duration::seconds(2));
  cluster.leader()->ask(V3MoveLeader{{}, idle.id.value(), Duration::seconds(5)});
  ASSERT_TRUE(cluster.run_until([&] { return idle.is_leader(); }));
  cluster.run(Duration::seconds(10));
  EXPECT_EQ(cluster.renewed(idle, 7), 20);
}

/// Each member takes its own time for long work, and the end of a lease must not depend on it.
TEST(LeaseTime, EndsWithTheSameEntryWhereWorkTakesLong) {
  LeaseCluster cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& leader = *cluster.leader();
  cluster.grant(leader, 7, 60);
  for (int i = 0; i < 4000; i += 100) {
    etcdserverpb::TxnRequest txn;
    for (int key = i; key < i + 100; ++key)
      txn.add_success()->mutable_request_put()->set_key("k" + std::to_string(key));
    leader.ask(V3Write{{}, V3WriteKind::kTxn, Bytes(txn.SerializeAsString()), {}, {}});
  }
  cluster.run(Duration::millis(100));
  etcdserverpb::DeleteRangeRequest all;
  all.set_key("k");
  all.set_range_end("l");
  const uint64_t gone =
      leader.ask(V3Write{{}, V3WriteKind::kDeleteRange, Bytes(all.SerializeAsString()), {}, {}});
  cluster.clock.look = Duration::millis(20);
  ASSERT_TRUE(cluster.run_until([&] { return leader.answered(gone); }));
  cluster.clock.look = {};
  cluster.run(Duration::seconds(1));
  std::set<uint64_t> digests;
  for (const auto& node : cluster.nodes) digests.insert(node->loop->machine().v3().lessor().digest());
  EXPECT_EQ(digests.size(), 1U);
}

TEST(LeaseTime, ANewVersionEndsNoLease) {
  // The third member knows only the old version, so that the others can't agree before it is removed.
  LeaseCluster cluster({1, 2, 3}, [](uint64_t id) {
    StateSettings settings;
    if (id == 3) settings.newest = ClusterVersion::k1;
    return settings;
  });
  ASSERT_TRUE(cluster.settle());
  cluster.node(3).stopped = true;
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& leader = *cluster.leader();
  ASSERT_EQ(leader.loop->machine().cluster_version(), ClusterVersion::k1);
  cluster.grant(leader, 7, 10);
  for (int i = 0; i < 10; ++i) {  // renewals at version 1 leave nothing in the log
    cluster.run(Duration::seconds(3));
    ASSERT_EQ(cluster.renewed(leader, 7), 10);
  }
  const uint64_t removal = leader.change_member(ChangeMember::Kind::kRemove, 3);
  ASSERT_TRUE(cluster.run_until([&] { return leader.answered(removal); }));
  ASSERT_TRUE(
      cluster.run_until([&] { return leader.loop->machine().cluster_version() >= ClusterVersion::k2; }));
  cluster.run(Duration::seconds(3));
  EXPECT_EQ(cluster.renewed(leader, 7), 10);
}

/// As release 0.1.0, until all members know cluster version 2.
StateSettings old_rules(uint64_t /*id*/) {
  StateSettings settings;
  settings.newest = ClusterVersion::k1;
  return settings;
}

TEST(LeaseTimeUntilVersion2, ALateNoteOfWhatWasLeftDoesNotShortenARenewedLease) {
  LeaseCluster cluster({1, 2, 3}, old_rules);
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& leader = *cluster.leader();
  TestNode& silent = cluster.follower();
  cluster.grant(leader, 7, 20);
  cluster.run(Duration::millis(9900));
  // The note is due at half the time, when the leader takes nothing: it hands over to a member that does not
  // answer.
  silent.cut_off = true;
  leader.ask(V3MoveLeader{{}, silent.id.value(), Duration::seconds(5)});
  cluster.run(Duration::millis(600));
  silent.cut_off = false;
  ASSERT_TRUE(leader.is_leader());
  ASSERT_EQ(cluster.renewed(leader, 7), 20);
  const Instant renewed = cluster.clock.now;
  cluster.run(Duration::seconds(3));
  leader.stopped = true;
  while (cluster.clock.now < renewed + Duration::millis(19'900)) {
    cluster.step();
    ASSERT_TRUE(cluster.has_lease(7)) << "after " << cluster.clock.now - renewed;
  }
}

TEST(LeaseTimeUntilVersion2, ALeaderThatStepsDownConfirmsNoRenewalThatIsNotCommitted) {
  LeaseCluster cluster({1, 2, 3}, old_rules);
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& leader = *cluster.leader();
  cluster.grant(leader, 7, 20);
  cluster.run(Duration::seconds(11));  // The lease has a checkpoint now, which a renewal must remove.
  // Another grant is committed, and the leader applies it only after it has stepped down.
  for (const auto& node : cluster.nodes) node->disk_holds = true;
  etcdserverpb::LeaseGrantRequest other;
  other.set_id(8);
  other.set_ttl(20);
  leader.ask(V3Write{{}, V3WriteKind::kLeaseGrant, Bytes(other.SerializeAsString()), {}, {}});
  cluster.run(Duration::millis(10));
  TestNode& first = cluster.follower();
  const raft::WriteNumber with_grant = first.written;
  const raft::WriteNumber own_with_grant = leader.written;
  const uint64_t renewal = LeaseCluster::renew(leader, 7);
  cluster.run(Duration::millis(30));
  ASSERT_GT(leader.written, own_with_grant) << "the removal is proposed";
  ASSERT_GT(first.written, with_grant);
  for (const auto& node : cluster.nodes)
    if (node.get() != &leader) node->post(raft::Persisted{raft::WriteNumber(node->written.value() - 1)});
  cluster.run(Duration::millis(10));
  leader.cut_off = true;
  ASSERT_TRUE(cluster.run_until([&] { return !leader.is_leader(); }));
  leader.disk_holds = false;
  cluster.run(Duration::millis(10));
  ASSERT_TRUE(leader.loop->machine().v3().lessor().exists(8));
  EXPECT_FALSE(leader.answered(renewal));
}

TEST(LeaseTimeUntilVersion2, AMemberThatRestartedTakesNoAnswerToItsOldQuestions) {
  LeaseCluster cluster({1, 2, 3}, old_rules);
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& follower = cluster.follower();
  cluster.grant(follower, 7, 300);
  // The answer to its first question is on its way for so long that it meets the next process.
  std::vector<TestNode::Sent> late;
  cluster.lose = [&](const TestNode::Sent& sent) {
    const bool is_answer = !sent.message && sent.to == follower.id;
    if (is_answer) late.push_back(sent);
    return is_answer;
  };
  LeaseCluster::renew(follower, 7);
  cluster.run(Duration::millis(100));
  ASSERT_FALSE(late.empty());
  cluster.lose = nullptr;
  follower.restart();
  ASSERT_TRUE(cluster.settle());
  const uint64_t gone = LeaseCluster::renew(follower, 8);
  follower.loop->turn();
  for (const TestNode::Sent& sent : late)
    follower.post(PeerApp{cluster.leader()->id, sent.type, sent.payload});
  ASSERT_TRUE(cluster.run_until([&] { return follower.answered(gone); }));
  EXPECT_EQ(LeaseCluster::ttl_of<etcdserverpb::LeaseKeepAliveResponse>(follower, gone), 0)
      << "there is no such lease";
}

TEST(LeaseTime, RenewalsShareLogEntries) {
  LeaseCluster cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& follower = cluster.follower();
  constexpr int kLeases = 1000;
  for (int i = 1; i <= kLeases; ++i) cluster.grant(follower, i, 9);
  const Index before = follower.loop->machine().applied().index;
  std::vector<uint64_t> tokens;
  for (int i = 0; i < 3 * kLeases; ++i) {  // one after the other, without waiting for the answers
    tokens.push_back(LeaseCluster::renew(follower, 1 + i % kLeases));
    cluster.run(Duration::millis(1));
  }
  ASSERT_TRUE(cluster.run_until([&] { return follower.answered(tokens.back()); }));
  for (const uint64_t token : tokens)
    EXPECT_EQ(LeaseCluster::ttl_of<etcdserverpb::LeaseKeepAliveResponse>(follower, token), 9);
  EXPECT_LE(follower.loop->machine().applied().index - before, 320U) << "in three seconds";
  cluster.run(Duration::seconds(9));
  const Index ended = follower.loop->machine().applied().index;
  cluster.run(Duration::seconds(3));
  EXPECT_EQ(follower.loop->machine().v3().lessor().size(), 0U);
  EXPECT_LE(follower.loop->machine().applied().index - ended, 320U);
}

TEST(LeaseTime, ALeaseThatIsRenewedAgainAtOnceNeedsNoEntry) {
  LeaseCluster cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& follower = cluster.follower();
  cluster.grant(follower, 7, 10);
  const Index before = follower.loop->machine().applied().index;
  Instant last;
  for (int i = 0; i < 500; ++i) {
    ASSERT_EQ(cluster.renewed(follower, 7), 10);
    last = cluster.clock.now;
  }
  EXPECT_LE(follower.loop->machine().applied().index - before, 12U);
  while (cluster.has_lease(7)) cluster.step();
  EXPECT_GE(cluster.clock.now, last + Duration::seconds(10));
  EXPECT_EQ(cluster.renewed(follower, 7), 0);
}

}  // namespace
}  // namespace rallypoint::server
