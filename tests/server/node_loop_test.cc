// server/node/node_loop.h: whole nodes on one thread, in virtual time.
#include "server/node/node_loop.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/server/node_loop_support.h"

namespace rallypoint::server {
namespace {

using Kind = ChangeMember::Kind;
using testing::StartsWith;

bool is_write_to(const TestNode::Sent& sent, NodeId to) {
  return sent.to == to && sent.message && std::holds_alternative<raft::AppendRequest>(sent.message->body);
}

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

TEST(NodeLoop, AFollowerThatWaitsForItsDiskAnswersTheLeaderInTheSameTurn) {
  TestNodes nodes({1, 2, 3});
  ASSERT_TRUE(nodes.settle());
  for (auto& node : nodes.nodes) node->quick_disk = true;
  TestNode& leader = *nodes.leader();
  nodes.run(Duration::millis(20));
  const uint64_t token = leader.put("/a", "1");
  // To the followers; back with both acks, for the leader's own disk takes a step.
  for (int i = 0; i < 3; ++i) nodes.step();
  EXPECT_EQ(leader.answer(token), "1");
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
  ASSERT_TRUE(cluster.run_until([&] { return leader.snapshots_wanted == 1; }));
  leader.post(SnapshotFailed{Status::resource_exhausted("the disk is full")});
  cluster.run(Duration::seconds(1));
  EXPECT_EQ(leader.snapshots_wanted, 1u) << "not at once: the disk is full";
  ASSERT_TRUE(cluster.run_until([&] { return leader.snapshots_wanted == 2; }));
}

TEST(NodeLoop, AMemberIsAddedThroughAFollowerAndVotesOnceItHasTheData) {
  TestNodes cluster({1, 2, 3});
  EXPECT_FALSE(cluster.nodes.front()->loop->is_joining()) << "founders lack nothing";
  ASSERT_TRUE(cluster.settle());
  cluster.leader()->put("/a", "x");
  TestNode& follower = cluster.follower();
  const uint64_t add = follower.change_member(Kind::kAdd, 0, {"http://n4:2380"});
  ASSERT_TRUE(cluster.run_until([&] { return follower.answered(add); }));
  ASSERT_THAT(follower.answer(add), StartsWith("member "));
  ASSERT_EQ(follower.loop->view().members.size(), 4u) << "what it answered it shows";
  TestNode& added = cluster.join(std::stoull(follower.answer(add).substr(7)));
  EXPECT_TRUE(added.loop->is_joining());
  ASSERT_TRUE(cluster.settle());
  EXPECT_FALSE(added.loop->is_joining());
  const uint64_t get = added.get("/a", false);
  cluster.step();
  EXPECT_EQ(added.answer(get), "x");
  EXPECT_EQ(added.loop->view().find(added.id.value())->name, "n" + std::to_string(added.id.value())) << "it has registered";
  // Three of four: the old ones alone are enough only as long as all three are there.
  cluster.follower().stopped = true;
  const uint64_t put = added.put("/b", "y");
  ASSERT_TRUE(cluster.run_until([&] { return added.answered(put); }));
  EXPECT_EQ(added.answer(put), "y");
}

TEST(NodeLoop, AChangeIsMadeOnceThoughTheLeaderDiesBeforeItsAnswer) {
  for (int lost_after = 1; lost_after <= 6; ++lost_after) {
    TestNodes cluster({1, 2, 3});
    ASSERT_TRUE(cluster.settle());
    TestNode& follower = cluster.follower();
    const uint64_t add = follower.change_member(Kind::kAdd, 0, {"http://n4:2380"});
    for (int i = 0; i < lost_after; ++i) cluster.step();
    cluster.leader()->stopped = true;
    ASSERT_TRUE(cluster.run_until([&] { return follower.answered(add); })) << "dies after " << lost_after << " ms";
    EXPECT_THAT(follower.answer(add), StartsWith("member ")) << "dies after " << lost_after << " ms";
    cluster.run(Duration::seconds(3));
    EXPECT_EQ(follower.loop->view().members.size(), 4u);
  }
}

TEST(NodeLoop, OnlyThePresentLeaderCanRefuseAChange) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::millis(100));
  TestNode& follower = cluster.follower();
  const NodeId leader = cluster.leader()->id, former(6 - leader.value() - follower.id.value());
  std::optional<TestNode::Sent> refusal;
  cluster.lose = [&](const TestNode::Sent& sent) {
    const bool is_answer = !sent.message && sent.type == kMemberChangeAnswer;
    if (is_answer) refusal = sent;
    return is_answer;
  };
  const uint64_t removal = follower.change_member(Kind::kRemove, 99);
  ASSERT_TRUE(cluster.run_until([&] { return refusal.has_value(); }));
  pb::MemberChangeAnswer of_other_term;
  ASSERT_TRUE(of_other_term.ParseFromString(refusal->payload.to_string()));
  EXPECT_EQ(of_other_term.term(), follower.loop->view().raft_term);
  of_other_term.set_term(of_other_term.term() + 1);
  follower.post(PeerApp{leader, refusal->type, Bytes(of_other_term.SerializeAsString())});
  for (const NodeId sender : {former, leader}) {
    follower.post(PeerApp{sender, refusal->type, refusal->payload});
    cluster.step();
    EXPECT_EQ(follower.answered(removal), sender == leader);
  }
}

// The next leader has made the change under its predecessor; who asked for it does not know yet and asks again.
TEST(NodeLoop, AChangeThatTookEffectIsKnownByTheNextLeader) {
  TestNodes cluster({1, 2, 3, 4, 5});
  ASSERT_TRUE(cluster.settle());
  TestNode& asker = cluster.follower();
  TestNode& old = *cluster.leader();
  cluster.lose = [&](const TestNode::Sent& sent) { return is_write_to(sent, asker.id); };
  const uint64_t add = asker.change_member(Kind::kAdd, 0, {"http://n6:2380"});
  ASSERT_TRUE(cluster.run_until([&] { return old.loop->view().members.size() == 6; }));
  EXPECT_FALSE(asker.answered(add));
  old.stopped = true;
  ASSERT_TRUE(cluster.run_until([&] { return cluster.leader() != nullptr; }));
  cluster.run(Duration::millis(500));  // asked again meanwhile
  cluster.lose = nullptr;
  ASSERT_TRUE(cluster.run_until([&] { return asker.answered(add); }));
  EXPECT_THAT(asker.answer(add), StartsWith("member "));
  EXPECT_EQ(asker.loop->view().members.size(), 6u);
}

TEST(NodeLoop, TwoChangesAtOnceAreMadeOneAfterTheOther) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  const uint64_t first = cluster.node(1).change_member(Kind::kAdd, 0, {"http://n4:2380"});
  const uint64_t second = cluster.node(2).change_member(Kind::kUpdate, 3, {"http://moved:2380"});
  const uint64_t third = cluster.node(3).change_member(Kind::kAdd, 0, {"http://n4:2380"});
  ASSERT_TRUE(cluster.run_until([&] { return cluster.node(1).answered(first) && cluster.node(2).answered(second) && cluster.node(3).answered(third); }));
  EXPECT_EQ(cluster.node(2).answer(second), "OK");
  const std::string a = cluster.node(1).answer(first), b = cluster.node(3).answer(third);
  EXPECT_NE(a.starts_with("member "), b.starts_with("member ")) << "the URL is given to one of them: " << a << ", " << b;
  EXPECT_EQ(cluster.node(1).loop->view().members.size(), 4u);
}

TEST(NodeLoop, TheListOfMembersShowsWhatIsCommitted) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& old = *cluster.leader();
  old.cut_off = true;
  old.change_member(Kind::kAdd, 0, {"http://n4:2380"});
  cluster.run(Duration::millis(50));
  EXPECT_EQ(old.loop->view().members.size(), 3u) << "it is in its log, but nobody else's";
}

TEST(NodeLoop, ARemovedLeaderHandsOverFirstAndIsTold) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& old = *cluster.leader();
  const Instant asked = cluster.clock.now;
  const uint64_t removal = old.change_member(Kind::kRemove, old.id.value());
  ASSERT_TRUE(cluster.run_until([&] { return old.answered(removal); }));
  EXPECT_EQ(old.answer(removal), "OK");
  TestNode* next = cluster.leader();
  ASSERT_NE(next, nullptr);
  EXPECT_NE(next->id, old.id);
  EXPECT_LT((cluster.clock.now - asked).us, 1'500'000);
  const uint64_t put = next->put("/a", "x");
  ASSERT_TRUE(cluster.run_until([&] { return next->answered(put); }));
  old.post(PeerRemovedUs{next->id});  // as the transport tells it when it calls anybody
  cluster.step();
  EXPECT_TRUE(old.removed);
}

TEST(NodeLoop, ALeaderIsNotRemovedIfTheRestWouldBeNoMajority) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& leader = *cluster.leader();
  TestNode& silent = cluster.follower();
  silent.stopped = true;
  cluster.run(Duration::seconds(2));
  // Without it two would be left, of which one is silent: no majority.
  const uint64_t removal = leader.change_member(Kind::kRemove, leader.id.value());
  ASSERT_TRUE(cluster.run_until([&] { return leader.answered(removal); }));
  EXPECT_EQ(leader.answer(removal), "Unavailable: etcdserver: unhealthy cluster");
  EXPECT_NE(cluster.leader(), nullptr);
}

TEST(NodeLoop, ALearnerStaysOneUntilItIsPromoted) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& through = cluster.follower();
  const uint64_t add = through.change_member(Kind::kAdd, 0, {"http://n4:2380"}, true);
  ASSERT_TRUE(cluster.run_until([&] { return through.answered(add); }));
  const uint64_t id = std::stoull(through.answer(add).substr(7));
  uint64_t promotion = through.change_member(Kind::kPromote, id);
  ASSERT_TRUE(cluster.run_until([&] { return through.answered(promotion); }));
  EXPECT_EQ(through.answer(promotion), "FailedPrecondition: etcdserver: can only promote a learner member which is in sync with leader");
  TestNode& learner = cluster.join(id);
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::seconds(2));
  EXPECT_TRUE(learner.loop->view().find(id)->is_learner);
  EXPECT_EQ(learner.loop->view().role, ViewRole::kLearner);
  promotion = through.change_member(Kind::kPromote, id);
  ASSERT_TRUE(cluster.run_until([&] { return through.answered(promotion); }));
  EXPECT_EQ(through.answer(promotion), "OK");
  ASSERT_TRUE(cluster.run_until([&] { return !learner.loop->view().find(id)->is_learner; }));
  EXPECT_EQ(learner.loop->view().role, ViewRole::kFollower);
}

TEST(NodeLoop, WithoutAQuorumAChangeIsAnsweredInTheEnd) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& alone = cluster.node(1);
  cluster.node(2).stopped = cluster.node(3).stopped = true;
  const uint64_t add = alone.change_member(Kind::kAdd, 0, {"http://n4:2380"});
  const Instant asked = cluster.clock.now;
  ASSERT_TRUE(cluster.run_until([&] { return alone.answered(add); }));
  EXPECT_THAT(alone.answer(add), testing::AnyOf(StartsWith("OutcomeUnknown: "), StartsWith("Unavailable: ")));
  EXPECT_LT((cluster.clock.now - asked).us, 11'000'000);
}

TEST(NodeLoop, FramesThatSpeakForOthersOrAreMalformedDoNothing) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& leader = *cluster.leader();
  pb::MemberChange change;
  change.mutable_by()->set_node(cluster.follower().id.value() + 100);
  change.set_kind(static_cast<uint32_t>(Kind::kRemove));
  change.set_id(cluster.follower().id.value());
  for (uint8_t type = 0; type < 10; ++type) {
    leader.post(PeerApp{cluster.follower().id, type, Bytes(change.SerializeAsString())});
    leader.post(PeerApp{cluster.follower().id, type, Bytes(std::string("\xff\xff\xff\xff"))});
    cluster.follower().post(PeerApp{leader.id, type, Bytes(std::string("\xff\xff\xff\xff"))});
    leader.post(PeerApp{cluster.follower().id, type, {}});
  }
  cluster.run(Duration::millis(200));
  EXPECT_EQ(leader.loop->view().members.size(), 3u);
  const uint64_t put = leader.put("/a", "x");
  ASSERT_TRUE(cluster.run_until([&] { return leader.answered(put); }));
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
