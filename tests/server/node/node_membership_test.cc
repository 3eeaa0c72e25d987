// How whole nodes add, promote and remove members, on one thread and in virtual time.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

using testing::StartsWith;

TEST(NodeLoop, AMemberIsAddedThroughAFollowerAndVotesOnceItHasTheData) {
  TestNodes cluster({1, 2, 3});
  EXPECT_TRUE(cluster.node(1).loop->is_catching_up()) << "it may be a founder that was wiped";
  ASSERT_TRUE(cluster.settle());
  for (const auto& founder : cluster.nodes) EXPECT_FALSE(founder->loop->is_catching_up());
  cluster.leader()->put("/a", "x");
  TestNode& follower = cluster.follower();
  const uint64_t add = follower.change_member(ChangeMember::Kind::kAdd, 0, {"http://n4:2380"});
  ASSERT_TRUE(cluster.run_until([&] { return follower.answered(add); }));
  ASSERT_THAT(follower.answer(add), StartsWith("member "));
  ASSERT_EQ(follower.loop->view().members.size(), 4u) << "what it answered it shows";
  TestNode& added = cluster.join(std::stoull(follower.answer(add).substr(7)));
  EXPECT_TRUE(added.loop->is_catching_up());
  ASSERT_TRUE(cluster.settle());
  EXPECT_FALSE(added.loop->is_catching_up());
  const uint64_t get = added.get("/a", false);
  cluster.step();
  EXPECT_EQ(added.answer(get), "x");
  EXPECT_EQ(added.loop->view().find(added.id.value())->name, "n" + std::to_string(added.id.value()))
      << "it has registered";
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
    const uint64_t add = follower.change_member(ChangeMember::Kind::kAdd, 0, {"http://n4:2380"});
    for (int i = 0; i < lost_after; ++i) cluster.step();
    cluster.leader()->stopped = true;
    ASSERT_TRUE(cluster.run_until([&] { return follower.answered(add); }))
        << "dies after " << lost_after << " ms";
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
  const uint64_t removal = follower.change_member(ChangeMember::Kind::kRemove, 99);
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

// The next leader has made the change under its predecessor; who asked for it does not know yet and asks
// again.
TEST(NodeLoop, AChangeThatTookEffectIsKnownByTheNextLeader) {
  TestNodes cluster({1, 2, 3, 4, 5});
  ASSERT_TRUE(cluster.settle());
  TestNode& asker = cluster.follower();
  TestNode& old = *cluster.leader();
  cluster.lose = [&](const TestNode::Sent& sent) { return is_write_to(sent, asker.id); };
  const uint64_t add = asker.change_member(ChangeMember::Kind::kAdd, 0, {"http://n6:2380"});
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
  const uint64_t first = cluster.node(1).change_member(ChangeMember::Kind::kAdd, 0, {"http://n4:2380"});
  const uint64_t second =
      cluster.node(2).change_member(ChangeMember::Kind::kUpdate, 3, {"http://moved:2380"});
  const uint64_t third = cluster.node(3).change_member(ChangeMember::Kind::kAdd, 0, {"http://n4:2380"});
  ASSERT_TRUE(cluster.run_until([&] {
    return cluster.node(1).answered(first) && cluster.node(2).answered(second) &&
           cluster.node(3).answered(third);
  }));
  EXPECT_EQ(cluster.node(2).answer(second), "OK");
  const std::string a = cluster.node(1).answer(first), b = cluster.node(3).answer(third);
  EXPECT_NE(a.starts_with("member "), b.starts_with("member "))
      << "the URL is given to one of them: " << a << ", " << b;
  EXPECT_EQ(cluster.node(1).loop->view().members.size(), 4u);
}

TEST(NodeLoop, TheListOfMembersShowsWhatIsCommitted) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& old = *cluster.leader();
  old.cut_off = true;
  old.change_member(ChangeMember::Kind::kAdd, 0, {"http://n4:2380"});
  cluster.run(Duration::millis(50));
  EXPECT_EQ(old.loop->view().members.size(), 3u) << "it is in its log, but nobody else's";
}

TEST(NodeLoop, ARemovedLeaderHandsOverFirstAndIsTold) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& old = *cluster.leader();
  const Instant asked = cluster.clock.now;
  const uint64_t removal = old.change_member(ChangeMember::Kind::kRemove, old.id.value());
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
  const uint64_t removal = leader.change_member(ChangeMember::Kind::kRemove, leader.id.value());
  ASSERT_TRUE(cluster.run_until([&] { return leader.answered(removal); }));
  EXPECT_EQ(leader.answer(removal), "Unavailable: etcdserver: unhealthy cluster");
  EXPECT_NE(cluster.leader(), nullptr);
}

TEST(NodeLoop, ALearnerStaysOneUntilItIsPromoted) {
  TestNodes cluster({1, 2, 3});
  ASSERT_TRUE(cluster.settle());
  TestNode& through = cluster.follower();
  const uint64_t add = through.change_member(ChangeMember::Kind::kAdd, 0, {"http://n4:2380"}, true);
  ASSERT_TRUE(cluster.run_until([&] { return through.answered(add); }));
  const uint64_t id = std::stoull(through.answer(add).substr(7));
  uint64_t promotion = through.change_member(ChangeMember::Kind::kPromote, id);
  ASSERT_TRUE(cluster.run_until([&] { return through.answered(promotion); }));
  EXPECT_EQ(through.answer(promotion),
            "FailedPrecondition: etcdserver: can only promote a learner member which is in sync with leader");
  TestNode& learner = cluster.join(id);
  ASSERT_TRUE(cluster.settle());
  cluster.run(Duration::seconds(2));
  EXPECT_TRUE(learner.loop->view().find(id)->is_learner);
  EXPECT_EQ(learner.loop->view().role, ViewRole::kLearner);
  promotion = through.change_member(ChangeMember::Kind::kPromote, id);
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
  const uint64_t add = alone.change_member(ChangeMember::Kind::kAdd, 0, {"http://n4:2380"});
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
  change.set_kind(static_cast<uint32_t>(ChangeMember::Kind::kRemove));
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

}  // namespace
}  // namespace rallypoint::server
