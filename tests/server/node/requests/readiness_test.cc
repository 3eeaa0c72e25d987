// What a restarted, wiped or joining member answers from its own state.
#include "server/node/requests/readiness.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/storage/auth/auth_changes.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

using testing::AllOf;
using testing::HasSubstr;

class ReadinessTest : public testing::Test {
 protected:
  void SetUp() override { ASSERT_TRUE(cluster_.settle()); }

  std::string await(TestNode& node, uint64_t token) {
    EXPECT_TRUE(cluster_.run_until([&] { return node.answered(token); }));
    return node.answer(token);
  }
  std::string read_own_state(TestNode& node) { return await(node, node.get("/a", /*linearizable=*/false)); }
  void put(TestNode& node, const std::string& value) { ASSERT_EQ(await(node, node.put("/a", value)), value); }

  void enable_authentication(TestNode& node) {
    const auto changes = auth::AuthChanges().add_account("root").enable();
    V3Write write{{}, V3WriteKind::kAuth, Bytes(changes.command.SerializeAsString()), {}, {}};
    write.secret = auth::test_secret();
    const uint64_t token = node.ask(std::move(write));
    ASSERT_TRUE(cluster_.run_until([&] { return node.answered(token); }));
    ASSERT_TRUE(node.loop->machine().auth().policy().enabled);
  }

  TestNode& add_learner() {
    TestNode& leader = *cluster_.leader();
    const uint64_t add = leader.change_member(ChangeMember::Kind::kAdd, 0, {"http://n4:2380"}, true);
    return cluster_.join(std::stoull(await(leader, add).substr(7)));
  }

  static void wipe(TestNode& node) {
    node.settings.raft.directory = DirectoryId(node.settings.raft.directory.value() + 4096);
    node.engine = std::make_shared<storage::MemoryEngine>();
    raft::RestoredState log;
    log.snapshot.membership.context = encode(node.members);
    node.restart_with(log);
  }

  TestNodes cluster_{{1, 2, 3}};
};

TEST_F(ReadinessTest, ARestartedMemberAppliesItsLogBeforeItsFirstAnswer) {
  TestNode& node = cluster_.follower();
  put(node, "x");
  cluster_.run(Duration::seconds(1));
  node.cut_off = true;
  node.restart();
  ASSERT_EQ(node.loop->machine().applied().index, Index()) << "nothing was flushed";
  EXPECT_TRUE(node.loop->is_catching_up());
  EXPECT_EQ(read_own_state(node), "x");
  EXPECT_FALSE(node.loop->is_catching_up());
}

TEST_F(ReadinessTest, AfterAShutdownAMemberServesAllThatItHadApplied) {
  TestNode& node = cluster_.follower();
  put(node, "x");
  node.cut_off = true;
  node.post(Shutdown{});
  cluster_.run(Duration::millis(2));
  node.restart();
  EXPECT_EQ(read_own_state(node), "x");
}

TEST(Readiness, TheOnlyVoterServesItsWholeLogAfterACrash) {
  TestNodes cluster({1});
  TestNode& node = cluster.node(1);
  const uint64_t put = node.put("/a", "x");
  ASSERT_TRUE(cluster.run_until([&] { return node.answered(put); }));
  node.restart();
  ASSERT_LT(node.durable_log().hard_state.commit, node.durable_log().entries.back().index);
  const uint64_t get = node.get("/a", /*linearizable=*/false);
  ASSERT_TRUE(cluster.run_until([&] { return node.answered(get); }));
  EXPECT_EQ(node.answer(get), "x");
}

TEST_F(ReadinessTest, AnUnconfirmedChangeOfAuthenticationMakesAMemberWaitForALeader) {
  TestNode& node = cluster_.follower();
  put(node, "secret");
  enable_authentication(node);
  node.cut_off = true;
  node.restart();
  EXPECT_THAT(read_own_state(node), AllOf(HasSubstr("Unavailable"), HasSubstr("needs a leader")));
  ASSERT_FALSE(node.loop->machine().auth().policy().enabled) << "the commit index was not stored yet";

  const uint64_t status = node.ask(V3Read{{}, V3Read::Kind::kStatus, nullptr, false, {}});
  cluster_.step();
  EXPECT_TRUE(std::holds_alternative<Bytes>(node.answers.by_token.at(status).front().body));

  const uint64_t waiting = node.get("/a", /*linearizable=*/false);
  node.cut_off = false;
  EXPECT_THAT(await(node, waiting), HasSubstr("user name is empty"));
}

TEST_F(ReadinessTest, AWipedMemberRefusesAllThatItWouldAnswerFromItsOwnState) {
  put(*cluster_.leader(), "x");
  TestNode& node = cluster_.follower();
  node.cut_off = true;
  wipe(node);
  auto range = std::make_unique<etcdserverpb::RangeRequest>();
  auto hash = std::make_unique<etcdserverpb::HashKVRequest>();
  auto watch = std::make_unique<etcdserverpb::WatchRequest>();
  watch->mutable_create_request()->set_key("a");
  const uint64_t calls[] = {
      node.get("/a", /*linearizable=*/false),
      node.ask(V2Watch{}),
      node.ask(V3Read{{}, V3Read::Kind::kRange, std::move(range), false, {}}),
      node.ask(V3Read{{}, V3Read::Kind::kHashKv, std::move(hash), false, {}}),
      node.ask(V3WatchMessage{{}, std::move(watch)}),
      node.ask(V3Snapshot{}),
  };
  cluster_.run(AccessGate::kDataWaitMax);
  cluster_.run(Duration::millis(200));
  for (const uint64_t call : calls)
    EXPECT_THAT(node.answer(call), AllOf(HasSubstr("Unavailable"), HasSubstr("has not received"))) << call;

  node.cut_off = false;
  EXPECT_EQ(read_own_state(node), "x");
}

TEST_F(ReadinessTest, ALearnerWithDataServesItWithoutALeader) {
  put(*cluster_.leader(), "x");
  TestNode& learner = add_learner();
  ASSERT_TRUE(cluster_.settle());
  cluster_.run(Duration::seconds(1));
  learner.cut_off = true;
  learner.restart();
  EXPECT_EQ(read_own_state(learner), "x");
}

TEST_F(ReadinessTest, AWipedLearnerHasNoDataWhenItReplaysItsOldAddition) {
  TestNode& learner = add_learner();
  ASSERT_TRUE(cluster_.settle());
  cluster_.run(Duration::seconds(1));
  raft::RestoredState old_log = learner.durable_log();
  put(*cluster_.leader(), "x");
  learner.cut_off = true;
  wipe(learner);
  learner.restart_with(old_log);  // as far as the leader has sent it again
  EXPECT_THAT(read_own_state(learner), HasSubstr("has not received"));
  EXPECT_NE(learner.loop->view().find(learner.id.value()), nullptr);
}

}  // namespace
}  // namespace rallypoint::server
