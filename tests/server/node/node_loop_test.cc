// server/node/node_loop.h: whole nodes on one thread, in virtual time.
#include "server/node/node_loop.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

using testing::StartsWith;

TEST(NodeLoop, ASingleNodeServesWithinAFewTurns) {
  TestNodes cluster({1});
  TestNode& node = cluster.node(1);
  const uint64_t put = node.put("/a", "x");
  cluster.run(Duration::millis(10));
  EXPECT_EQ(node.answer(put), "x");
  const uint64_t get = node.get("/a");
  cluster.step();
  EXPECT_EQ(node.answer(get), "x") << "a read of a single voter waits for nothing";
}

TEST(NodeLoop, NothingIsAcknowledgedBeforeItIsDurable) {
  TestNodes cluster({1});
  ASSERT_TRUE(cluster.settle());
  TestNode& node = cluster.node(1);
  node.disk_holds = true;
  const uint64_t put = node.put("/a", "x");
  cluster.run(Duration::millis(50));
  EXPECT_FALSE(node.answered(put));
  EXPECT_EQ(node.loop->view().v2.sets.success, 0u);
  node.disk_holds = false;
  cluster.run(Duration::millis(3));
  EXPECT_EQ(node.answer(put), "x");
}

TEST(NodeLoop, MembersAgreeOnTheNewestClusterVersionThatAllKnow) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.run_until([&] {
    return std::all_of(cluster.nodes.begin(), cluster.nodes.end(), [](const auto& node) { return node->loop->machine().cluster_version() == kNewestClusterVersion; });
  }));
}

TEST(NodeLoop, OneMemberOfAnOlderReleaseKeepsTheClusterVersion) {
  TestNodes cluster({1, 2, 3}, [](uint64_t id) {
    StateSettings settings;
    if (id == 2) settings.newest = ClusterVersion::k1;
    return settings;
  });
  for (int i = 0; i < 3; ++i) {  // whoever leads
    ASSERT_TRUE(cluster.settle());
    cluster.run(Duration::seconds(2));
    for (const auto& node : cluster.nodes) EXPECT_EQ(node->loop->machine().cluster_version(), ClusterVersion::k1);
    TestNode& old = *cluster.leader();
    old.cut_off = true;
    ASSERT_TRUE(cluster.run_until([&] { return cluster.leader() != nullptr; }));
    old.cut_off = false;
  }
}

TEST(NodeLoop, AfterADowngradeTheVersionStaysLowAndTheLogIsCut) {
  TestNodes cluster({1, 2, 3});
  const auto all_have = [&](ClusterVersion version) {
    return cluster.run_until([&] {
      return std::all_of(cluster.nodes.begin(), cluster.nodes.end(), [&](const auto& node) { return node->loop->view().cluster_version == version; });
    });
  };
  const auto ask = [&](etcdserverpb::DowngradeRequest::DowngradeAction action) {
    etcdserverpb::DowngradeRequest request;
    request.set_action(action);
    request.set_version("1.0");
    V3Write write;
    write.kind = V3WriteKind::kDowngrade;
    write.message = Bytes(request.SerializeAsString());
    write.timeout = Duration::seconds(5);
    TestNode& follower = cluster.follower();
    const uint64_t token = follower.ask(std::move(write));
    return cluster.run_until([&] { return follower.answered(token); }) && std::holds_alternative<Bytes>(follower.answers.by_token[token].front().body);
  };
  ASSERT_TRUE(all_have(kNewestClusterVersion));
  ASSERT_TRUE(ask(etcdserverpb::DowngradeRequest::ENABLE));
  ASSERT_TRUE(all_have(ClusterVersion::k1));
  for (const auto& node : cluster.nodes) {
    const auto persisted = node->loop->machine().persisted_index();
    ASSERT_TRUE(persisted.is_ok());
    EXPECT_GT(*persisted, node->loop->machine().downgrade()->at);
  }
  cluster.run(Duration::seconds(5));
  EXPECT_EQ(cluster.leader()->loop->machine().cluster_version(), ClusterVersion::k1);
  ASSERT_TRUE(ask(etcdserverpb::DowngradeRequest::CANCEL));
  EXPECT_TRUE(all_have(kNewestClusterVersion));
}

TEST(NodeLoop, WhatComesInOneTurnIsOneWrite) {
  TestNodes cluster({1});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(5));
  TestNode& node = cluster.node(1);
  const size_t before = node.writes_made;
  std::vector<uint64_t> puts;
  for (int i = 0; i < 100; ++i) puts.push_back(node.put("/k" + std::to_string(i), "v"));
  cluster.run(Duration::millis(5));
  for (uint64_t put : puts) EXPECT_EQ(node.answer(put), "v");
  EXPECT_LE(node.writes_made - before, 2u) << "the entry, and perhaps the commit index";
}

TEST(NodeLoop, AWriteThroughAFollowerIsAnsweredByIt) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& follower = cluster.follower();
  const uint64_t put = follower.put("/a", "x");
  ASSERT_TRUE(cluster.run_until([&] { return follower.answered(put); }));
  EXPECT_EQ(follower.answer(put), "x");
  const uint64_t own = follower.get("/a", false);
  cluster.step();
  EXPECT_EQ(follower.answer(own), "x") << "it has applied what it answered";
}

TEST(NodeLoop, OnlyTheLeaderShowsHowAppendsFareWithEachFollower) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  cluster.leader()->put("/a", "x");
  cluster.run(Duration::millis(200));  // the view is no newer than that
  const ClusterView view = cluster.leader()->loop->view();
  ASSERT_EQ(view.followers.size(), 2u);
  for (const FollowerView& follower : view.followers) {
    EXPECT_GT(follower.append_success, 0u) << follower.id;
    EXPECT_GT(follower.latency_current_ms, 0) << follower.id;
  }
  EXPECT_TRUE(cluster.follower().loop->view().followers.empty());
}

TEST(NodeLoop, AReadThroughAFollowerSeesWhatWasAcknowledgedBeforeIt) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& follower = cluster.follower();
  // Nothing reaches it while the others write.
  cluster.lose = [&](const TestNode::Sent& sent) { return is_write_to(sent, follower.id); };
  const uint64_t put = cluster.leader()->put("/a", "new");
  ASSERT_TRUE(cluster.run_until([&] { return cluster.leader()->answered(put); }));
  const uint64_t get = follower.get("/a");
  cluster.run(Duration::millis(100));
  EXPECT_FALSE(follower.answered(get)) << "it does not have the entry yet";
  cluster.lose = nullptr;
  ASSERT_TRUE(cluster.run_until([&] { return follower.answered(get); }));
  EXPECT_EQ(follower.answer(get), "new");
}

TEST(NodeLoop, ALeaderThatWasCutOffAnswersNothing) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& old = *cluster.leader();
  old.cut_off = true;
  const uint64_t stale = old.get("/a"), lost = old.put("/b", "x");
  ASSERT_TRUE(cluster.run_until([&] { return cluster.leader() != nullptr; }));
  const uint64_t put = cluster.leader()->put("/a", "new");
  TestNode& writer = *cluster.leader();
  ASSERT_TRUE(cluster.run_until([&] { return writer.answered(put); }));
  EXPECT_FALSE(old.answered(stale));
  EXPECT_FALSE(old.answered(lost));
  old.cut_off = false;
  ASSERT_TRUE(cluster.run_until([&] { return old.answered(stale) && old.answered(lost); }));
  EXPECT_EQ(old.answer(stale), "new") << "held, then answered as of now";
  EXPECT_EQ(old.answer(lost), "x") << "proposed again to the new leader";
}

TEST(NodeLoop, AWriteIsMadeOnceThoughTheLeaderDiesBeforeItsAnswer) {
  for (int lost_after = 1; lost_after <= 6; ++lost_after) {
    TestNodes cluster({1, 2, 3});
    ASSERT_TRUE(cluster.settle());
    TestNode& follower = cluster.follower();
    V2Write write;  // POST makes a new key each time it is applied
    write.request.method = v2::WriteRequest::Method::kPost;
    write.request.path = "/queue";
    write.request.value = Bytes::copy_of("job");
    const uint64_t post = follower.ask(std::move(write));
    for (int i = 0; i < lost_after; ++i) cluster.step();
    cluster.leader()->stopped = true;
    ASSERT_TRUE(cluster.run_until([&] { return follower.answered(post); })) << "dies after " << lost_after << " ms";
    EXPECT_EQ(follower.answer(post), "job");
    cluster.run(Duration::seconds(3));
    EXPECT_EQ(follower.loop->view().v2.creates.success, 1u) << "dies after " << lost_after << " ms";
  }
}

/// A sync that never returns would stop the thread that must send the clients away.
TEST(NodeLoop, AMemberWithPeersNeverWaitsForItsDisk) {
  TestNodes nodes({1, 2, 3});
  ASSERT_TRUE(nodes.settle());
  for (auto& node : nodes.nodes) node->quick_disk = node->disk_holds = true;
  const uint64_t token = nodes.leader()->put("/a", "1");
  nodes.run(Duration::millis(50));
  EXPECT_FALSE(nodes.leader()->answered(token));
}

TEST(NodeLoop, WhileNothingHappensFewTicksDoForMany) {
  TestNodes nodes({1, 2, 3});
  ASSERT_TRUE(nodes.settle());
  nodes.run(Duration::millis(100));
  TestNode& node = *nodes.leader();
  const auto longest = [&](Duration time) {
    Duration most;
    for (const Instant until = nodes.clock.now + time; nodes.clock.now < until; nodes.step()) most = std::max(most, node.loop->next_tick() - nodes.clock.now);
    return most;
  };
  EXPECT_GT(longest(Duration::millis(200)), Duration::millis(15));
  for (auto& each : nodes.nodes) each->disk_holds = true;
  node.put("/waits", "1");
  nodes.step();
  EXPECT_LE(longest(Duration::millis(100)), Duration::millis(10)) << "a caller's deadline is to be kept";
}

TEST(NodeLoop, MissedTicksAreNotMadeUpForAfterAPause) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  const uint64_t term = cluster.leader()->loop->view().raft_term;
  for (int i = 0; i < 5; ++i) {
    cluster.clock.now = cluster.clock.now + Duration::seconds(10);  // the machine slept
    cluster.run(Duration::millis(20));
  }
  EXPECT_EQ(cluster.leader()->loop->view().raft_term, term) << "one tick passed each time: nobody had to be elected";
}

TEST(NodeLoop, KeysExpireInClusterTimeAndASleepIsNoTime) {
  TestNodes cluster({1});
  ASSERT_TRUE(cluster.settle());
  TestNode& node = cluster.node(1);
  node.put("/a", "x", 5);
  cluster.run(Duration::millis(10));
  cluster.clock.now = cluster.clock.now + Duration::seconds(3600);
  cluster.run(Duration::seconds(3));
  const uint64_t still = node.get("/a");
  cluster.run(Duration::seconds(3));
  EXPECT_EQ(node.answer(still), "x") << "an hour in which nobody could renew counts as half a second";
  const uint64_t gone = node.get("/a");
  cluster.step();
  EXPECT_EQ(node.answer(gone), "e100");
}

TEST(NodeLoop, AShutDownHandsLeadershipOverAndEnds) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& old = *cluster.leader();
  const Instant asked = cluster.clock.now;
  old.post(Shutdown{});
  ASSERT_TRUE(cluster.run_until([&] { return old.loop->is_done(); }));
  EXPECT_LT((cluster.clock.now - asked).us, 60'000);
  old.stopped = true;
  EXPECT_TRUE(cluster.run_until([&] { return cluster.leader() != nullptr; }));
  EXPECT_LT((cluster.clock.now - asked).us, 60'000) << "nobody waited for an election";
}

// ---- members

TEST(NodeLoop, WhatAFollowerForwardsComesInPartsThatALinkCarries) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& follower = cluster.follower();
  size_t largest = 0;
  cluster.lose = [&](const TestNode::Sent& sent) { return largest = std::max(largest, sent.payload.size()), false; };
  std::vector<uint64_t> puts;
  for (int i = 0; i < 20; ++i) puts.push_back(follower.put("/k" + std::to_string(i), std::string(1 << 20, 'x')));
  ASSERT_TRUE(cluster.run_until([&] { return follower.answered(puts.back()); }));
  EXPECT_LT(largest, size_t{2} << 20) << "a frame of more than 64 MiB is dropped, and would be again each time";
}

TEST(NodeLoop, ASnapshotThatFailedIsMadeAgainWhileAFollowerNeedsIt) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode &follower = cluster.follower(), &leader = *cluster.leader();
  follower.stopped = true;
  for (int i = 0; i < 40; ++i) leader.put("/k", std::string(64 << 10, 'x'));
  cluster.run(Duration::seconds(5));  // the log is cut
  follower.stopped = false;
  Snapshotter& snapshotter = leader.member->snapshotter();
  const auto fail_snapshot = [&] {
    leader.files.fail_operation(1, storage::lack_of_room("the disk is full"));
    snapshotter.run_ready();
  };
  ASSERT_TRUE(cluster.run_until([&] { return snapshotter.has_work(); }));
  fail_snapshot();
  cluster.run(Duration::millis(150));
  EXPECT_FALSE(snapshotter.has_work()) << "not at once: the disk is full";
  cluster.run(Duration::millis(150));
  EXPECT_TRUE(snapshotter.has_work()) << "after an election timeout";

  cluster.run(Duration::seconds(2));
  fail_snapshot();
  cluster.run(Duration::millis(1900));
  EXPECT_FALSE(snapshotter.has_work()) << "a long attempt is followed by a long pause";
  cluster.run(Duration::millis(300));
  EXPECT_TRUE(snapshotter.has_work());
}

/// An election because of it would only give the same work to another one.
TEST(NodeLoop, TheOthersHearFromALeaderInTheMiddleOfLongWork) {
  TestNodes nodes({1, 2, 3});
  ASSERT_TRUE(nodes.settle());
  TestNode& leader = *nodes.leader();
  for (int i = 0; i < 2000; i += 100) {
    etcdserverpb::TxnRequest txn;
    for (int key = i; key < i + 100; ++key) txn.add_success()->mutable_request_put()->set_key("k" + std::to_string(key));
    const uint64_t put = leader.ask(V3Write{{}, V3WriteKind::kTxn, Bytes(txn.SerializeAsString()), {}, {}});
    ASSERT_TRUE(nodes.run_until([&] { return leader.answered(put); }));
  }
  etcdserverpb::DeleteRangeRequest all;
  all.set_key("k");
  all.set_range_end("l");
  const uint64_t gone = leader.ask(V3Write{{}, V3WriteKind::kDeleteRange, Bytes(all.SerializeAsString()), {}, {}});
  const NodeId follower = nodes.follower().id;  // it cannot answer within the turn, so the leader may step down at its end
  const auto heartbeats = [&] {
    return std::count_if(leader.out.begin(), leader.out.end(), [&](const TestNode::Sent& sent) {
      return sent.to == follower && sent.message && std::holds_alternative<raft::Heartbeat>(sent.message->body);
    });
  };
  nodes.clock.look = Duration::millis(20);  // whoever looks at it several times in a turn works for long
  int64_t most = 0;
  for (int turns = 0; turns < 1000 && !leader.answered(gone); ++turns) {
    nodes.step();
    most = std::max(most, heartbeats());
  }
  EXPECT_TRUE(leader.answered(gone));
  EXPECT_GT(most, 1) << "in one turn";
}

}  // namespace
}  // namespace rallypoint::server
