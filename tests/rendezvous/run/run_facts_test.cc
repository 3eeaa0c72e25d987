// What a run does with the facts and the checks of its nodes.
#include "rendezvous/run/node_facts.h"

#include "rendezvous/run/run.h"
#include "tests/rendezvous/support.h"

namespace rallypoint::rendezvous {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;

v1::NodeFacts facts_with(const std::string& torch, uint32_t devices = 8) {
  v1::NodeFacts facts;
  facts.set_python("3.11.2");
  facts.set_torch(torch);
  facts.set_driver(devices == 0 ? "" : "535.1");
  facts.set_devices(devices);
  return facts;
}

TEST(FactComparison, NamesTheMinorityOfEachFact) {
  FactComparison comparison;
  for (const char* node : {"a", "b", "c"}) comparison.add(node, facts_with("2.16"));
  comparison.add("d", facts_with("2.5"));
  comparison.add("e", facts_with("2.16", 0));
  comparison.finish();
  EXPECT_EQ(comparison.text(),
            "node d has PyTorch 2.5, but 4 nodes have PyTorch 2.16; node e has no driver, but 4 nodes have "
            "driver 535.1; node e has 0 devices, but 4 nodes have 8 devices");
  EXPECT_EQ(comparison.difference_of(facts_with("2.16")), "");
  EXPECT_EQ(comparison.difference_of(facts_with("2.16", 0)),
            "differs from other nodes: no driver, 0 devices");
}

TEST(FactComparison, WithoutAMajorityItNamesBothSides) {
  FactComparison comparison;
  comparison.add("a", facts_with("2.16"));
  comparison.add("b", facts_with("2.5"));
  comparison.finish();
  EXPECT_EQ(comparison.text(), "node a has PyTorch 2.16, node b has PyTorch 2.5");
}

TEST(FactComparison, TheTextStaysShortIfAllNodesDiffer) {
  FactComparison comparison;
  for (int i = 0; i < 10'000; ++i) comparison.add(std::to_string(i), facts_with(std::to_string(i)));
  comparison.finish();
  EXPECT_LT(comparison.text().size(), 200U);
  EXPECT_THAT(comparison.text(), HasSubstr("9996 more values"));
}

class RunChecks : public ::testing::Test, public testing::Story {
 protected:
  RunChecks() { move_to(ClusterVersion::k5); }

  void move_to(ClusterVersion version) {
    storage::WriteBatch batch;
    book.collect_changes(batch);
    ASSERT_TRUE(engine_.write(batch).is_ok());
    book.set_version(moment.version = version);
    ASSERT_TRUE(book.load(engine_).is_ok());
  }

  void join_with(const std::string& node, const std::string& torch, uint64_t incarnation = 0) {
    v1::JoinRequest request = join_request(node, incarnation);
    *request.mutable_facts() = facts_with(torch);
    send(Kind::kJoin, request);
  }

  Answer fail_check(const std::string& node) {
    v1::HealthRequest request;
    request.set_run("job");
    request.set_node(node);
    request.set_reason("GPU 3 is lost");
    request.set_create_for_job_key("");
    return send(Kind::kHealth, request);
  }

  void begin_check(const std::string& node, uint64_t stopped_round) {
    v1::PromiseRequest request;
    request.set_run("job");
    request.set_node(node);
    request.set_for_ms(300'000);
    request.set_stopped_round(stopped_round);
    send(Kind::kPromise, request);
  }

  [[nodiscard]] const std::string& differences() const { return run().compare_facts().text(); }

 private:
  storage::MemoryEngine engine_;
};

TEST_F(RunChecks, TheSeatNamesTheNodeThatDiffersAndIgnoresOlderAgents) {
  nodes(4, 4);
  join_with("a", "2.16");
  join_with("b", "2.5");
  join_with("c", "2.16");
  join("old");
  const std::string text = "node b has PyTorch 2.5, but 2 nodes have PyTorch 2.16";
  EXPECT_EQ(testing::joined(ask("a")).differences(), text);
  close("a", "it failed");
  EXPECT_EQ(differences(), text) << "it may explain the end of the job";
}

TEST_F(RunChecks, TheComparisonFollowsTheNodesThatComeAndGo) {
  nodes(1, 1);
  join_with("a", "2.16");
  EXPECT_EQ(differences(), "");
  join_with("spare", "2.5");
  EXPECT_THAT(differences(), HasSubstr("node spare has"));
  leave("spare");
  EXPECT_EQ(differences(), "");
}

TEST_F(RunChecks, AChallengersFactsCountWhenItGetsTheName) {
  nodes(2, 2);
  join_with("a", "2.16");
  join_with("b", "2.16");
  join_with("b", "2.5", 99);
  EXPECT_EQ(differences(), "");
  lose("b");
  EXPECT_THAT(differences(), HasSubstr("node b has PyTorch 2.5"));
}

TEST_F(RunChecks, OlderClusterVersionsKeepNoFacts) {
  nodes(3, 3);
  join_with("a", "2.16");
  join_with("a", "2.5", 99);
  move_to(ClusterVersion::k4);
  join_with("b", "2.5");
  for (const auto& [name, record] : run().nodes())
    EXPECT_FALSE(record.row.has_facts() || record.row.has_challenger_facts()) << name;
}

TEST_F(RunChecks, TheFirstNodeOfARunCanFailItsCheck) {
  EXPECT_THAT(fail_check("a"), testing::IsDone());
  nodes(2, 2).all_join({"a", "b"});
  EXPECT_THAT(why(), HasSubstr("GPU 3 is lost"));
  join("c");
  EXPECT_THAT(seats(), ElementsAre("b", "c"));
}

TEST_F(RunChecks, ANodeThatPassesLaterStopsTheRoundOnlyIfThereIsRoom) {
  fail_check("a");
  nodes(1, 1).all_join({"a", "b"});
  health("a", true);
  pass(60);
  EXPECT_FALSE(run().row().announced_newcomers());

  fail_check("a");
  v1::ConfigureRequest larger;
  larger.set_run("job");
  larger.mutable_config()->set_max_nodes(2);
  send(Kind::kConfigure, larger);
  EXPECT_FALSE(run().row().announced_newcomers());
  health("a", true);
  EXPECT_TRUE(run().row().announced_newcomers());
}

TEST_F(RunChecks, ARunThatAReportCreatedIsAbandonedWithoutAJoin) {
  fail_check("a");
  pass(86'400);
  EXPECT_EQ(run().row().state(), v1::CLOSED);
}

TEST_F(RunChecks, OlderClusterVersionsCreateNoRunForAReport) {
  move_to(ClusterVersion::k4);
  EXPECT_THAT(fail_check("a"), testing::FailsWith(Code::kNotFound, "there is no run"));
}

TEST_F(RunChecks, ALongCheckEndsTheRoundForAResizeAndTheNextOneWaitsForIt) {
  nodes(1, 3).all_join({"a", "b"});
  pass(30);
  join("new");
  pass(10);
  begin_check("a", 1);
  EXPECT_EQ(run().row().ended_kind(), v1::RoundEnd::RESIZED);
  join("b", 1);
  pass(200);
  join("a", 1);
  EXPECT_THAT(seats(), ElementsAre("a", "b", "new"));
  begin_check("a", 1);
  EXPECT_EQ(run().row().state(), v1::RUNNING) << "the promise came late";
  EXPECT_EQ(run().counts().promised, 0U);
}

}  // namespace
}  // namespace rallypoint::rendezvous
