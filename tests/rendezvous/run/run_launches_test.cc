// Which agents belong to a run, when an ended one opens again, and when its ranks are free.
#include <string>

#include "raft/base/reason.h"
#include "tests/rendezvous/run/run_replicas.h"
#include "tests/rendezvous/support.h"

namespace rallypoint::rendezvous::testing {
namespace {

class RunLaunches : public ::testing::Test, public Story {
 protected:
  void SetUp() override {
    use_version(ClusterVersion::k9);
    nodes(1, 2);
    config.set_last_call_ms(1000);
    config.set_heartbeat_ms(30'000);
  }
  void use_version(ClusterVersion version) {
    moment.version = version;
    storage::WriteBatch batch;
    book.collect_changes(batch);
    ASSERT_TRUE(engine_.write(batch).is_ok());
    book.set_version(version);
    ASSERT_TRUE(book.load(engine_).is_ok());
  }
  Answer come(const std::string& name, const std::string& command_key, uint64_t after_round = 0) {
    v1::JoinRequest request = join_request(name, 0, after_round);
    request.set_command_key(command_key);
    request.set_take_over(takes_over);
    request.mutable_traits()->set_runs_with_peers(runs_with_peers);
    return send(Kind::kJoin, request);
  }
  void start() {
    come("a", "train");
    come("b", "train");
    ASSERT_EQ(state(), v1::RUNNING);
  }
  void succeed() {
    start();
    leave("a", /*finished=*/true);
    leave("b", /*finished=*/true);
    ASSERT_TRUE(run().row().succeeded());
  }
  v1::RunResponse apply(const std::string& name, const std::string& command_key) {
    v1::ReopenRequest request;
    request.set_run("job");
    request.set_by(name);
    request.set_command_key(command_key);
    request.set_nodes(2);
    v1::RunResponse response;
    EXPECT_TRUE(response.ParseFromString(send(Kind::kReopen, request).response));
    return response;
  }
  [[nodiscard]] v1::RunState state() const { return run().row().state(); }

  bool runs_with_peers = false;
  bool takes_over = false;

 private:
  storage::MemoryEngine engine_;
};

TEST_F(RunLaunches, AnotherCommandIsRefusedWhileTheJobHasAgents) {
  come("a", "train");
  const Answer refusal = come("b", "evaluate");
  EXPECT_EQ(refusal.status.reason(), Reason::kOtherJob);
  EXPECT_THAT(refusal.status.message(), ::testing::HasSubstr("job_key"));
  EXPECT_THAT(refusal.status.message(), ::testing::Not(::testing::HasSubstr("train")));
  EXPECT_EQ(come("b", "").status.reason(), Reason::kOtherJob);
  leave("a");
  EXPECT_THAT(come("b", "evaluate"), Waits());
  EXPECT_EQ(come("a", "train").status.reason(), Reason::kOtherJob);
}

TEST_F(RunLaunches, NoAnswerShowsAKey) {
  v1::JoinRequest join = join_request("a");
  join.set_job_key("secret-1");
  join.set_command_key("secret-2");
  send(Kind::kJoin, join);
  v1::DescribeRequest request;
  request.set_run("job");
  const std::string answers = book.ask(Kind::kDescribe, request.SerializeAsString()).response +
                              come("b", "other").status.message() + close("user", "").response;
  EXPECT_THAT(answers, ::testing::HasSubstr("addr-a"));
  EXPECT_THAT(answers, ::testing::Not(::testing::HasSubstr("secret")));
}

TEST_F(RunLaunches, AJobFromBeforeTheUpgradeTakesReplacementsOfAnyRelease) {
  use_version(ClusterVersion::k8);
  come("a", "train");
  use_version(ClusterVersion::k9);
  come("b", "train");
  EXPECT_EQ(state(), v1::RUNNING);
  EXPECT_THAT(come("c", ""), Waits());
}

TEST_F(RunLaunches, ASuccessStandsUntilTheSameCommandFillsTheRun) {
  succeed();
  EXPECT_EQ(apply("c", "train").applicants(), 1U);
  EXPECT_EQ(apply("c", "train").applicants(), 1U);
  pass(6);
  EXPECT_EQ(apply("d", "train").applicants(), 1U) << "c has given up";
  EXPECT_TRUE(run().row().succeeded());
  EXPECT_EQ(apply("e", "train").run().state(), v1::FORMING);
}

TEST_F(RunLaunches, AnotherCommandStartsAfterASuccess) {
  succeed();
  EXPECT_EQ(apply("c", "evaluate").run().state(), v1::FORMING);
  come("c", "evaluate");
  pass(1);
  EXPECT_EQ(round(), 2U);
}

TEST_F(RunLaunches, ALateNodeDoesNotEnterARunThatAnotherCommandHasOpened) {
  succeed();
  apply("late", "train");
  apply("c", "evaluate");
  v1::ReopenRequest request;
  request.set_run("job");
  request.set_by("late");
  request.set_command_key("train");
  EXPECT_EQ(send(Kind::kReopen, request).status.reason(), Reason::kOtherJob);
  EXPECT_EQ(apply("d", "evaluate").run().state(), v1::FORMING);
}

TEST_F(RunLaunches, AJobWithoutAKeyTakesItsLostAgentsBackAfterAReplacement) {
  come("a", "");
  come("b", "");
  lose("a");
  lose("b");
  come("c", "train");
  EXPECT_NE(come("a", "", /*after_round=*/1).status.reason(), Reason::kOtherJob);
  pass(100);
  EXPECT_GE(round(), 2U);
}

TEST_F(RunLaunches, TheSameCommandStartsAfterAFailure) {
  start();
  close("a", "a worker has failed");
  EXPECT_EQ(apply("c", "train").run().state(), v1::FORMING);
}

TEST_F(RunLaunches, AReopenedRunWaitsForTheWordOfTheOldAgents) {
  start();
  close("user", "cancelled");
  reopen();
  come("c", "train");
  leave("a");
  pass(10);
  EXPECT_EQ(round(), 1U);
  EXPECT_THAT(why(), ::testing::HasSubstr("node b (its workers may still run)"));
  leave("b");
  EXPECT_EQ(round(), 2U);
}

TEST_F(RunLaunches, AReopenedRunWaitsUntilASilentAgentMustHaveFrozenItsWorkers) {
  start();
  close("user", "cancelled");
  reopen();
  come("c", "train");
  pass(38);
  EXPECT_EQ(round(), 1U);
  pass(1);
  EXPECT_EQ(round(), 2U);
}

TEST_F(RunLaunches, NoOtherAgentsFollowARoundThatMayRunWithoutTheCluster) {
  runs_with_peers = true;
  start();
  come("spare", "train");
  lose("a");
  lose("b");
  pass(300);
  EXPECT_EQ(round(), 1U);
  EXPECT_THAT(why(), ::testing::HasSubstr("take_over=true"));
  come("a", "train", /*after_round=*/1);
  EXPECT_EQ(round(), 2U);
}

TEST_F(RunLaunches, TakeOverAndADowngradeEndTheWaitForSuchARound) {
  runs_with_peers = true;
  start();
  lose("a");
  lose("b");
  takes_over = true;
  come("c", "train");
  pass(100);
  ASSERT_EQ(round(), 2U);
  takes_over = false;
  lose("c");
  come("d", "train");
  pass(100);
  ASSERT_EQ(round(), 2U);
  use_version(ClusterVersion::k8);
  pass(1);
  EXPECT_EQ(round(), 3U);
  EXPECT_EQ(run().row().command_key(), "");
  EXPECT_FALSE(run().nodes().at("d").row.traits().runs_with_peers());
}

TEST_F(RunLaunches, TheFirstRoundFollowsTheSortNames) {
  for (const auto& [name, sort_name] : {std::pair{"gpu10", "gpu#_10"}, std::pair{"gpu9", "gpu#9"}}) {
    v1::JoinRequest request = join_request(name);
    request.mutable_traits()->set_sort_name(sort_name);
    send(Kind::kJoin, request);
  }
  EXPECT_THAT(seats(), ::testing::ElementsAre("gpu9", "gpu10"));
}

}  // namespace
}  // namespace rallypoint::rendezvous::testing
