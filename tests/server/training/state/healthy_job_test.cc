// The rules of cluster version 3 for runs and jobs. The state is loaded from its rows after every event.
#include <gmock/gmock.h>

#include <string>
#include <vector>

#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server {
namespace {

using ::testing::Contains;
using ::testing::ElementsAre;
using ::testing::HasSubstr;

class HealthyJob : public RallyStateTest {
 protected:
  HealthyJob() { change_version(ClusterVersion::k3); }

  template <class Response>
  static Response parsed(const Answer& answer) {
    EXPECT_EQ(answer.what, Answer::What::kDone);
    EXPECT_TRUE(answer.status.is_ok()) << answer.status;
    Response response;
    EXPECT_TRUE(response.ParseFromString(answer.response));
    return response;
  }
  template <class Request>
  Answer send(Kind kind, Request request) {
    request.set_run("r");
    Answer answer = apply(kind, request);
    state->runs().check_invariants();
    restart();
    return answer;
  }
  /// Stops at each deadline, so that a rule whose deadline is not scheduled does not take effect.
  void pass(int64_t seconds) {
    const Instant until = now + Duration::seconds(seconds);
    while (state->next_deadline() && *state->next_deadline() <= until) advance(*state->next_deadline() - now);
    now = until;
    restart();
  }
  /// Starts round 1 with one node for each letter.
  void launch(const std::string& nodes, uint32_t min_nodes, uint32_t max_nodes) {
    config.set_min_nodes(min_nodes);
    config.set_max_nodes(max_nodes);
    for (const char node : nodes) join({node});
    pass(30);
    ASSERT_EQ(run().state(), v1::RUNNING);
  }
  Answer join(const std::string& node, uint64_t after_round = 0, uint64_t incarnation = 1) {
    v1::JoinRequest request;
    request.mutable_node()->set_name(node);
    request.mutable_node()->set_incarnation(incarnation);
    request.mutable_node()->set_local_world_size(1);
    *request.mutable_config() = config;
    request.set_after_round(after_round);
    return send(Kind::kJoin, request);
  }
  void fail(const std::string& node) {
    v1::FailRequest request;
    request.set_node(node);
    request.set_round(run().last_round());
    request.set_reason("error");
    send(Kind::kFail, request);
  }
  void lose(const std::string& node, uint64_t incarnation = 1) {
    v1::Lost request;
    request.set_node(node);
    request.set_incarnation(incarnation);
    request.set_reason("silent");
    request.set_term(1);
    send(Kind::kLost, request);
  }
  enum class How : uint8_t { kPlain, kFinished, kStoppedFirst };
  void leave(const std::string& node, How how = How::kPlain) {
    v1::LeaveRequest request;
    request.set_node(node);
    request.set_finished(how == How::kFinished);
    request.set_stopped_first(how == How::kStoppedFirst);
    send(Kind::kLeave, request);
  }
  void report(const std::string& node, int64_t step) {
    v1::ReportRequest request;
    request.set_job("r");
    request.set_attempt(run().attempt());
    request.mutable_worker()->set_node(node);
    request.mutable_worker()->set_rank(static_cast<uint32_t>(node[0] - 'a'));
    request.mutable_worker()->set_step(step);
    EXPECT_TRUE(apply(Kind::kReport, request).status.is_ok());
  }
  Answer arrive(uint32_t barrier, uint32_t party, uint32_t size, int64_t timeout_ms = 0) {
    v1::BarrierRequest request;
    request.set_job("r");
    request.set_attempt(run().attempt());
    request.set_name(std::to_string(barrier));
    request.set_party(std::to_string(party));
    request.set_size(size);
    request.set_timeout_ms(timeout_ms);
    return apply(Kind::kBarrier, request);
  }
  size_t rows(const std::string& table) {
    size_t count = 0;
    EXPECT_TRUE(engine.scan(table, table + "~", [&](auto, auto) { return ++count != 0; }).is_ok());
    return count;
  }
  Answer describe(const std::string& node, uint64_t cause_of_round = 0) {
    v1::DescribeRequest request;
    request.set_run("r");
    request.set_brief(true);
    request.set_node(node);
    request.set_cause_of_round(cause_of_round);
    return state->ask(Kind::kDescribe, request.SerializeAsString());
  }
  v1::RoundEnd end_for(const std::string& node) { return parsed<v1::RunResponse>(describe(node, 1)).ended(); }
  /// The nodes that the job's history blames.
  std::vector<std::string> culprits() {
    std::vector<std::string> nodes;
    const v1::HistoryResponse history = state->jobs().find("r")->history({});
    for (const v1::JobEvent& event : history.events())
      if (!event.culprit().empty()) nodes.push_back(event.culprit());
    return nodes;
  }
  const v1::Run& run() { return state->runs().find("r")->row(); }

  v1::RunConfig config;
};

TEST_F(HealthyJob, TheBlamedSurvivorLearnsThatAMachineWasLost) {
  launch("abc", 1, 3);
  fail("a");
  fail("b");
  EXPECT_FALSE(end_for("b").is_final());
  join("b", 1);
  const Answer held = describe("a", 1);
  ASSERT_EQ(held.what, Answer::What::kWait);
  lose("c");
  EXPECT_THAT(last_touched, Contains(held.keys.at(0)));
  EXPECT_EQ(end_for("a").kind(), v1::RoundEnd::NODE_LOST);
  EXPECT_THAT(culprits(), ElementsAre("c"));
  join("a", 1);
  pass(30);
  EXPECT_EQ(parsed<v1::JoinResponse>(join("b", 1)).previous().cause(), "node c was lost: silent");
}

TEST_F(HealthyJob, AWorkerIsTheFinalCauseWhenAllOtherNodesAreBack) {
  launch("ab", 1, 2);
  fail("a");
  const Answer held = describe("a", 1);
  ASSERT_EQ(held.what, Answer::What::kWait);
  join("b", 1);
  EXPECT_THAT(last_touched, Contains(held.keys.at(0)));
  EXPECT_EQ(end_for("a").kind(), v1::RoundEnd::WORKER_FAILED);
}

TEST_F(HealthyJob, ANodeThatDiesLongAfterAFailureIsNotItsCause) {
  launch("ab", 1, 2);
  fail("a");
  pass(24);
  EXPECT_TRUE(end_for("a").is_final());
  lose("b");
  EXPECT_THAT(culprits(), ElementsAre("a"));
}

TEST_F(HealthyJob, ANodeThatReportsItsWorkerAndThenDiesCountsAsLost) {
  launch("ab", 1, 2);
  fail("a");
  join("b", 1);
  lose("a");
  EXPECT_EQ(end_for("b").kind(), v1::RoundEnd::NODE_LOST);
  EXPECT_EQ(state->runs().find("r")->nodes().at("a").row.failures_us_size(), 1);
}

TEST_F(HealthyJob, TheNextRoundWaitsForTheAgentThatWaitsForTheCause) {
  config.set_heartbeat_ms(120'000);
  launch("abc", 1, 3);
  fail("a");
  join("b", 1);
  pass(120);
  lose("c");
  EXPECT_EQ(parsed<v1::JoinResponse>(join("a", 1)).round().nodes(), 2U);
}

TEST_F(HealthyJob, TheHistoryHasALossThatAlsoStartsTheNextRound) {
  launch("abc", 2, 2);
  fail("a");
  join("a", 1);
  lose("b");
  ASSERT_EQ(run().last_round(), 2U);
  EXPECT_THAT(culprits(), ElementsAre("b"));
}

TEST_F(HealthyJob, ASpentBudgetEndsTheJobWithTheRootCause) {
  config.set_restart_budget(0);
  launch("ab", 1, 2);
  fail("a");
  lose("b");
  EXPECT_EQ(run().state(), v1::CLOSED);
  EXPECT_EQ(run().cause(), "the restart budget of 0 is spent; at last: node b was lost: silent");
}

TEST_F(HealthyJob, ANodeThatLeavesAfterAFailureChangesNeitherCauseNorBudget) {
  launch("abc", 1, 3);
  fail("a");
  leave("b");
  EXPECT_THAT(culprits(), ElementsAre("a"));
  EXPECT_EQ(run().failures(), 1U);
}

TEST_F(HealthyJob, ANodeThatWasStoppedFirstCostsNoFailure) {
  config.set_restart_budget(0);
  launch("abc", 1, 3);
  fail("a");
  leave("b", How::kStoppedFirst);
  leave("c", How::kStoppedFirst);
  EXPECT_THAT(culprits(), ElementsAre("b"));
  EXPECT_EQ(run().failures(), 0U);
  EXPECT_EQ(run().state(), v1::FORMING);
}

TEST_F(HealthyJob, AnOlderPlugInThatGotASignalCountsAsStoppedFirst) {
  launch("ab", 1, 2);
  fail("a");
  v1::LeaveRequest request;
  request.set_node("b");
  request.set_reason("its agent was stopped");
  send(Kind::kLeave, request);
  EXPECT_THAT(culprits(), ElementsAre("b"));
}

TEST_F(HealthyJob, AMachineThatDiesDuringAResizeIsNamed) {
  launch("ab", 1, 3);
  join("c");
  pass(5);
  fail("a");
  lose("b");
  EXPECT_THAT(culprits(), ElementsAre("b"));
}

TEST_F(HealthyJob, ABudgetThatIsRaisedInTimeKeepsTheRunOpen) {
  config.set_restart_budget(0);
  launch("ab", 1, 2);
  fail("a");
  v1::ConfigureRequest request;
  request.mutable_config()->set_restart_budget(1);
  send(Kind::kConfigure, request);
  join("b", 1);
  EXPECT_EQ(run().state(), v1::FORMING);
}

TEST_F(HealthyJob, AFinishedNodeNeitherHangsNorStraggles) {
  config.set_hang_ms(5000);
  config.set_straggler_steps(10);
  launch("abcde", 5, 5);
  report("a", 1);
  report("b", 9);
  leave("a", How::kFinished);
  leave("b", How::kFinished);
  join("b", 0, 2);  // its agent is started again
  for (int64_t step = 12; step < 16; ++step) {
    for (const char* node : {"c", "d", "e"}) report(node, step);
    pass(4);
  }
  EXPECT_THAT(culprits(), ElementsAre());
  pass(1);
  EXPECT_THAT(culprits(), ElementsAre("c")) << "the others can still hang";
}

TEST_F(HealthyJob, ARefusedLaunchLeavesTheConfigAlone) {
  launch("ab", 2, 2);
  config.set_restart_budget(0);
  join("a", 0, 2);
  join("b", 0, 2);
  EXPECT_THAT(parsed<v1::RunResponse>(describe("a")).waiting_for(), HasSubstr("already running as node a"));
  lose("b", 2);
  pass(60);
  EXPECT_FALSE(state->runs().find("r")->nodes().at("a").row.has_wanted());
  fail("a");
  join("a", 1);
  join("b", 1);
  EXPECT_EQ(run().config().restart_budget(), 100U);
  EXPECT_EQ(run().state(), v1::RUNNING);
}

TEST_F(HealthyJob, ARelaunchHasItsFullLastCall) {
  launch("a", 1, 8);
  leave("a");
  join("a", 0, 2);
  pass(29);
  EXPECT_EQ(run().state(), v1::FORMING);
  pass(1);
  EXPECT_EQ(run().state(), v1::RUNNING);
  EXPECT_EQ(parsed<v1::JoinResponse>(join("a", 2, 2)).round().number(), 3U) << "a restart has none";
}

TEST_F(HealthyJob, TheLastCallAfterALossIsShortUnlessANewcomerIsKnown) {
  launch("abcd", 1, 4);
  lose("d");
  for (const char* node : {"a", "b", "c"}) join(node, 1);
  pass(2);
  EXPECT_EQ(run().last_round(), 1U);
  pass(1);
  ASSERT_EQ(run().last_round(), 2U);
  lose("b");
  lose("c");
  join("a", 2);
  join("e");
  pass(29);
  EXPECT_EQ(run().last_round(), 2U);
}

TEST_F(HealthyJob, FromVersion5TheWaitForALostNodeCountsAsLastCall) {
  launch("abcde", 1, 5);
  lose("e");
  for (const char* node : {"a", "b", "c", "d"}) join(node, 1);
  change_version(ClusterVersion::k5);
  pass(2);
  EXPECT_EQ(run().last_round(), 1U) << "a last call that began before the upgrade keeps its end";
  pass(1);
  ASSERT_EQ(run().last_round(), 2U);
  fail("a");  // because d has died
  for (const char* node : {"b", "c"}) join(node, 2);
  lose("d");
  join("a", 2);
  ASSERT_EQ(run().last_round(), 3U);
  leave("c");
  for (const char* node : {"a", "b"}) join(node, 3);
  pass(2);
  EXPECT_EQ(run().last_round(), 3U) << "nobody has waited for a node that leaves";
  pass(1);
  EXPECT_EQ(run().last_round(), 4U);
}

TEST_F(HealthyJob, FromVersion5ALongLastCallIsShortenedOnlyByTheWaitForTheLostNode) {
  change_version(ClusterVersion::k5);
  config.set_last_call_ms(100'000);
  launch("ab", 1, 2);
  lose("b");
  join("a", 1);
  pass(6);
  EXPECT_EQ(run().last_round(), 1U);
  pass(1);
  EXPECT_EQ(run().last_round(), 2U);
}

TEST_F(HealthyJob, NobodyHearsOfANewcomerThatComesAndGoes) {
  launch("ab", 1, 4);
  const uint64_t serial = run().serial();
  join("c");
  pass(4);
  join("d");
  lose("c");
  pass(4);
  EXPECT_EQ(run().serial(), serial);
  pass(1);
  EXPECT_TRUE(run().announced_newcomers());
}

TEST_F(HealthyJob, StoppingWorkersForANewcomerIsNoFailure) {
  launch("ab", 1, 3);
  join("c");
  pass(5);
  leave("c");
  join("a", 1);
  join("b", 1);
  join("c");
  pass(5);
  fail("b");  // because a has stopped its workers
  EXPECT_EQ(run().failures(), 0U);
  EXPECT_THAT(culprits(), ElementsAre());
}

TEST_F(HealthyJob, ANewcomerIsAnnouncedAfterADowngrade) {
  launch("a", 1, 2);
  join("b");
  change_version(ClusterVersion::k2);
  pass(5);
  EXPECT_TRUE(run().announced_newcomers());
}

TEST_F(HealthyJob, RareFailuresNeverSpendTheBudgetButACrashLoopDoes) {
  config.set_restart_budget(3);
  launch("a", 1, 1);
  const auto fail_after = [&](int64_t seconds) {
    pass(seconds);
    fail("a");
    join("a", run().last_round());
  };
  for (int i = 0; i < 20; ++i) fail_after(24 * 3600 / 5);
  EXPECT_EQ(run().failures(), 1U);
  for (int i = 0; i < 3; ++i) fail_after(3599);
  EXPECT_EQ(run().state(), v1::CLOSED);
}

TEST_F(HealthyJob, EndedBarriersUseBoundedMemory) {
  launch("a", 1, 1);
  constexpr uint32_t kKept = 16'384, kUsed = kKept + 100;
  for (uint32_t barrier = 0; barrier < kUsed; ++barrier) {
    ASSERT_EQ(arrive(barrier, 0, 2).what, Answer::What::kWait) << barrier;
    ASSERT_TRUE(arrive(barrier, 1, 2).status.is_ok());
  }
  restart();
  EXPECT_EQ(rows("jb"), kKept);
  EXPECT_EQ(rows("ja"), kKept);
  EXPECT_EQ(parsed<v1::BarrierResponse>(arrive(100, 0, 2)).arrived(), 2U) << "its answer was lost";
  EXPECT_EQ(arrive(kUsed - 1, 2, 2).status.code(), Code::kFailedPrecondition);
  change_version(ClusterVersion::k2);
  restart();
  EXPECT_EQ(rows("jb") * 2, rows("ja")) << "older releases need the parties of every barrier";
}

TEST_F(HealthyJob, OnlyOpenBarriersCountAgainstTheLimit) {
  launch("a", 1, 1);
  for (uint32_t barrier = 0; barrier < 4096; ++barrier) arrive(barrier, 0, 2, 1000);
  EXPECT_EQ(arrive(4096, 0, 2).status.code(), Code::kResourceExhausted);
  pass(1);
  EXPECT_EQ(arrive(4096, 0, 2).what, Answer::What::kWait);
  EXPECT_EQ(arrive(0, 1, 2).status.code(), Code::kDeadlineExceeded);
}

TEST_F(HealthyJob, ABriefDescriptionSaysWhatOneNodeWaitsFor) {
  launch("abcdefghijklmnopqrstuvwxyz", 25, 25);
  const auto response = parsed<v1::RunResponse>(describe("z"));
  EXPECT_EQ(response.waiting_for(), "already running on 25 of 25 nodes; this node is a spare");
  EXPECT_EQ(response.nodes_present(), 26U);
  EXPECT_EQ(response.members_size(), 1);
  EXPECT_LT(response.ByteSizeLong(), 300U);
}

TEST_F(HealthyJob, AJobSaysWhenAllItsAgentsAreGone) {
  const auto has_no_agents = [&] {
    return parsed<v1::ListJobsResponse>(state->ask(Kind::kListJobs, "")).jobs(0).no_agents();
  };
  launch("ab", 2, 2);
  leave("a");
  EXPECT_FALSE(has_no_agents());
  leave("b");
  EXPECT_TRUE(has_no_agents());
  join("a", 0, 2);
  EXPECT_FALSE(has_no_agents());
}

}  // namespace
}  // namespace rallypoint::server
