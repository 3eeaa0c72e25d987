// A node that is blamed repeatedly gives its seat to a spare.
#include "rendezvous/run/run.h"
#include "tests/rendezvous/support.h"

namespace rallypoint::rendezvous {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;

class RunReplacement : public ::testing::Test, public testing::Story {
 protected:
  RunReplacement() { move_to(ClusterVersion::k5); }

  void move_to(ClusterVersion version) {
    storage::WriteBatch batch;
    book.collect_changes(batch);
    ASSERT_TRUE(engine_.write(batch).is_ok());
    book.set_version(moment.version = version);
    ASSERT_TRUE(book.load(engine_).is_ok());
  }

  [[nodiscard]] v1::RunResponse described(const std::string& node) const {
    v1::DescribeRequest request;
    request.set_run("job");
    request.set_node(node);
    v1::RunResponse response;
    EXPECT_TRUE(response.ParseFromString(book.ask(Kind::kDescribe, request.SerializeAsString()).response));
    return response;
  }

  /// A worker of the node fails, and all rejoin. Returns whether the agents hear that the node is replaced.
  bool blame(const std::string& node) {
    const uint64_t broken = round();
    fail(node, broken);
    for (const std::string& other : seats())
      if (other != node) join(other, broken);
    const bool is_predicted = described(node).ended().replaced();
    join(node, broken);
    EXPECT_EQ(round(), broken + 1);
    EXPECT_EQ(testing::joined(ask(seats()[0], broken)).previous().replaced(), is_predicted);
    return is_predicted;
  }

 private:
  storage::MemoryEngine engine_;
};

TEST_F(RunReplacement, TheSecondBlameGivesTheSeatToASpareHoweverLongAgoTheFirstWas) {
  nodes(2, 2).all_join({"a", "b", "s"});
  EXPECT_FALSE(blame("a"));
  EXPECT_THAT(seats(), ElementsAre("a", "b"));
  pass(86'400);
  EXPECT_TRUE(blame("a"));
  EXPECT_THAT(seats(), ElementsAre("s", "b"));
  EXPECT_EQ(state_of("a"), v1::SPARE);
  EXPECT_THAT(described("a").waiting_for(), HasSubstr("spare of last resort: it was blamed for 2 failures"));
}

TEST_F(RunReplacement, WithoutAHealthySpareTheNodeKeepsItsSeat) {
  nodes(2, 2).all_join({"a", "b", "s"});
  health("s", false);
  for (int i = 0; i < 3; ++i) EXPECT_FALSE(blame("b"));
  EXPECT_THAT(seats(), ElementsAre("a", "b"));
  health("s", true);
  EXPECT_TRUE(blame("b"));
}

TEST_F(RunReplacement, AReplacedNodeComesAfterLaterSparesButBeforeAnEmptySeat) {
  nodes(2, 2).all_join({"a", "b", "s"});
  blame("b");
  blame("b");
  join("t");
  lose("s");
  join("a", round());
  EXPECT_THAT(seats(), ElementsAre("a", "t"));
  lose("t");
  join("a", round());
  EXPECT_THAT(seats(), ElementsAre("a", "b"));
}

TEST_F(RunReplacement, OfTwoSuspectsTheCulpritGoesAndDisplacesNobody) {
  nodes(2, 2).all_join({"a", "b"});
  for (const char* node : {"a", "a", "b", "b"}) blame(node);
  join("s");
  EXPECT_TRUE(blame("a"));
  EXPECT_THAT(seats(), ElementsAre("s", "b"));
  EXPECT_FALSE(blame("b"));
  EXPECT_THAT(seats(), ElementsAre("s", "b"));
}

TEST_F(RunReplacement, AFailureThatALostNodeExplainsIsNoBlame) {
  nodes(2, 2).all_join({"a", "b", "s"});
  blame("a");
  fail("a", round());
  lose("b");
  join("t");
  join("a", round());
  EXPECT_THAT(seats(), ElementsAre("a", "s"));
}

TEST_F(RunReplacement, ARoundWithoutACulpritBlamesNobody) {
  nodes(2, 2).all_join({"a", "b", "s"});
  for (int i = 0; i < 4; ++i) all_join({"a", "b"}, round());
  EXPECT_EQ(round(), 5U);
  EXPECT_THAT(seats(), ElementsAre("a", "b"));
}

TEST_F(RunReplacement, AFaultThatFollowsTheRankUsesTwoSparesAndLeavesNoSuspects) {
  nodes(2, 2).all_join({"a", "b", "s", "t", "u"});
  int replaced = 0;
  for (int i = 0; i < 10; ++i) replaced += blame(seats()[1]) ? 1 : 0;
  EXPECT_EQ(replaced, 2);
  EXPECT_THAT(seats(), ElementsAre("a", "t"));
  for (const auto& [name, record] : run().nodes()) EXPECT_FALSE(record.is_suspect()) << name;
}

TEST_F(RunReplacement, AfterAHealthyRoundTheThirdNodeOfARankIsReplacedToo) {
  nodes(2, 2).all_join({"a", "b", "s", "t", "u"});
  for (int i = 0; i < 4; ++i) blame(seats()[1]);
  pass(3600);
  EXPECT_FALSE(blame("t"));
  EXPECT_TRUE(blame("t"));
  EXPECT_THAT(seats(), ElementsAre("a", "u"));
}

TEST_F(RunReplacement, ANewLaunchForgetsTheBlames) {
  nodes(2, 2).all_join({"a", "b", "s"});
  blame("a");
  close("user", "enough");
  reopen();
  all_join({"a", "b", "s"});
  EXPECT_FALSE(blame("a"));
}

TEST_F(RunReplacement, ADowngradeRemovesTheRuleAndItsFields) {
  nodes(2, 2).all_join({"a", "b", "s"});
  blame("a");
  blame("a");
  move_to(ClusterVersion::k4);
  for (int i = 0; i < 3; ++i) EXPECT_FALSE(blame("b"));
  for (const auto& [name, record] : run().nodes()) EXPECT_FALSE(has_blame(record.row)) << name;
  move_to(ClusterVersion::k5);
  EXPECT_FALSE(blame("b"));
  EXPECT_TRUE(blame("b"));
}

}  // namespace
}  // namespace rallypoint::rendezvous
