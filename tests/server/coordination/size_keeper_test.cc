// server/coordination/size_keeper.h, in node loops with a virtual clock.
#include "server/coordination/size_keeper.h"

#include <gmock/gmock.h>

#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

class WantedSizeTest : public testing::Test {
 protected:
  void found(std::vector<uint64_t> ids) {
    cluster_.emplace(std::move(ids));
    ASSERT_TRUE(cluster_->settle());
  }
  void want(unsigned size) {
    for (auto& node : cluster_->nodes) node->post(WantedSize{size});
  }
  void lead(uint64_t id) {
    cluster_->leader()->ask(V3MoveLeader{{}, id, Duration::seconds(5)});
    ASSERT_TRUE(cluster_->run_until([&] { return cluster_->leader() == &cluster_->node(id); }));
  }
  /// The names of the members after a while.
  std::string members() {
    cluster_->run(Duration::seconds(4));
    std::set<std::string> names;
    if (cluster_->leader() == nullptr) return "no leader";
    for (const auto& member : cluster_->leader()->members.members()) names.insert(member.name());
    std::string text;
    for (const std::string& name : names) text += (text.empty() ? "" : " ") + name;
    return text;
  }
  /// Returns the leader's refusal, if there is one.
  std::string ask_to_join(const std::string& name, Duration waited, const std::string& host = {}) {
    pb::JoinRequest request;
    request.set_process(++processes_);
    request.mutable_member()->set_name(name);
    request.mutable_member()->add_peer_urls("http://" + (host.empty() ? name : host) + ":2380");
    request.set_waited_ms(static_cast<uint64_t>(waited.us / 1000));
    cluster_->leader()->post(JoinRequested{request});
    cluster_->run(Duration::millis(300));
    const pb::ClusterAnswer report = cluster_->leader()->loop->report();
    for (const auto& refusal : report.refusals())
      if (refusal.process() == processes_) return refusal.text();
    return "";
  }

  std::optional<TestNodes> cluster_;
  uint64_t processes_ = 0;
};

TEST(SizeKeeperContacts, ANewLeaderWaitsForAMemberThatItHasNeverHeard) {
  SizeKeeper keeper(NodeId(2), Duration::seconds(1));
  const Instant elected = Instant{} + Duration::seconds(100);
  keeper.on_elected(NodeId(1), elected);
  EXPECT_FALSE(keeper.is_silent(NodeId(3), elected + Duration::seconds(1)));
  EXPECT_TRUE(keeper.is_silent(NodeId(3), elected + Duration::seconds(2)));
}

TEST_F(WantedSizeTest, TheLastByNameGoAndNumbersCountAsNumbers) {
  found({1, 2, 9, 10, 11});
  lead(11);
  want(3);
  EXPECT_EQ(members(), "n1 n2 n9");
}

TEST_F(WantedSizeTest, MembersThatAreGoneGoFirstUnlessTheOthersMayStillBeStopped) {
  found({1, 2, 3, 4, 5});
  lead(3);
  cluster_->node(1).stopped = cluster_->node(2).stopped = true;
  want(3);
  EXPECT_EQ(members(), "n1 n2 n3 n4 n5");
  cluster_->run(Duration::seconds(8));
  EXPECT_EQ(members(), "n3 n4 n5");
}

TEST_F(WantedSizeTest, AMemberThatRestartsIsWaitedFor) {
  found({1, 2, 3});
  lead(2);
  cluster_->node(1).stopped = true;
  cluster_->run(Duration::millis(150));
  want(1);
  cluster_->run(Duration::millis(500));
  EXPECT_EQ(cluster_->leader()->members.members_size(), 3);
  cluster_->node(1).stopped = false;
  EXPECT_EQ(members(), "n1");
}

TEST_F(WantedSizeTest, AVoterThatHasJustDiedIsNotCountedOn) {
  found({1, 2, 3});
  lead(1);
  cluster_->node(2).stopped = true;
  want(2);
  EXPECT_EQ(members(), "n1 n2 n3");
}

TEST_F(WantedSizeTest, OnlyAProcessThatStartedAfterAMemberStoppedReplacesIt) {
  found({1, 2, 3});
  lead(1);
  want(3);
  cluster_->node(3).stopped = true;
  EXPECT_EQ(members(), "n1 n2 n3");
  EXPECT_THAT(ask_to_join("n4", Duration::seconds(60)), testing::HasSubstr("wanted size of 3"));
  EXPECT_EQ(ask_to_join("n5", Duration::seconds(1)), "");
  EXPECT_EQ(members(), "n1 n2 n5");
}

TEST_F(WantedSizeTest, AProcessThatHasJustReturnedReplacesTheLastMemberIfThatIsStopped) {
  found({1, 3, 4});
  lead(1);
  want(3);
  EXPECT_THAT(ask_to_join("n2", {}), testing::HasSubstr("wanted size of 3"));
  cluster_->run(Duration::seconds(4));  // That request expires.
  cluster_->node(4).stopped = true;
  EXPECT_EQ(members(), "n1 n3 n4");
  EXPECT_THAT(ask_to_join("n2", Duration::seconds(60)), testing::HasSubstr("wanted size of 3"));
  EXPECT_EQ(ask_to_join("n2", Duration::seconds(8)), "");
  EXPECT_EQ(members(), "n1 n2 n3");
}

TEST_F(WantedSizeTest, AUrlThatOthersCannotReachAndANameInUseAreRefused) {
  found({1});
  EXPECT_THAT(ask_to_join("n2", {}, "localhost"), testing::HasSubstr("--initial-advertise-peer-urls"));
  EXPECT_THAT(ask_to_join("n1", {}, "elsewhere"), testing::HasSubstr("another --name"));
  EXPECT_EQ(members(), "n1");
}

TEST(JoinPolicy, AProofIsOnlyValidForItsMember) {
  pb::JoinRequest request;
  request.mutable_member()->set_name("d");
  request.mutable_member()->add_peer_urls("http://d:2380");
  request.set_proof(join_proof("secret", request.member()));
  const JoinPolicy policy{true, false, "secret"};
  EXPECT_TRUE(check_join_request(request, false, policy).is_ok());
  request.mutable_member()->set_peer_urls(0, "http://e:2380");
  EXPECT_THAT(check_join_request(request, false, policy).message(), testing::HasSubstr("--join-secret-file"));
  request.mutable_member()->set_peer_urls(0, "https://e:2380");
  EXPECT_THAT(check_join_request(request, true, {true, true, ""}).message(),
              testing::HasSubstr("--peer-trusted-ca-file"));
  request.mutable_member()->set_name("d\n");
  EXPECT_THAT(check_join_request(request, false, {true, false, ""}).message(), testing::HasSubstr("--name"));
}

}  // namespace
}  // namespace rallypoint::server
