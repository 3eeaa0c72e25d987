// From the evidence of agents to the verdict that people see, and to the end of the round.
#include "tests/rendezvous/job/evidence_support.h"
#include "tests/server/training/state/job_status_support.h"

namespace rallypoint::server {
namespace {

using rendezvous::StalledRound;
using testing::HasSubstr;
using testing::StartsWith;

class HangInquiry : public JobStatusTest {
 protected:
  /// Three nodes whose agents give evidence. Rank 1 is the one that the others wait for.
  void launch(bool gives_evidence = true) {
    config.set_min_nodes(3);
    config.set_flap_failures(1);
    config.set_cool_down_ms(600'000);
    for (const std::string& node : all) {
      v1::JoinRequest request;
      request.set_run(id);
      request.mutable_node()->set_name(node);
      request.mutable_node()->set_incarnation(7);
      request.mutable_node()->set_local_world_size(1);
      request.mutable_node()->set_gives_evidence(gives_evidence);
      request.mutable_traits()->set_resumes(can_resume);
      *request.mutable_config() = config;
      must(Kind::kJoin, request);
    }
    hang.all_wait_except({1});
  }

  [[nodiscard]] Answer ask_inquiry(v1::InquiryRequest request = {}) const {
    request.set_job(id);
    request.set_attempt(run().attempt());
    return state->ask(Kind::kInquiry, request.SerializeAsString());
  }
  [[nodiscard]] uint64_t inquiry() const {
    v1::InquiryResponse response;
    EXPECT_TRUE(response.ParseFromString(ask_inquiry().response));
    return response.inquiry();
  }
  /// As a member does it. Returns whether the request went into the log.
  bool send(v1::EvidenceRequest request, const std::string& node) {
    request.set_job(id);
    request.set_attempt(run().attempt());
    request.set_node(node);
    request.set_inquiry(inquiry());
    const Answer asked = state->ask(Kind::kEvidence, request.SerializeAsString());
    EXPECT_TRUE(asked.status.is_ok()) << asked.status;
    if (asked.what == Answer::What::kLog) must(Kind::kEvidence, request);
    pass(0);
    return asked.what == Answer::What::kLog;
  }
  bool suspect(const std::string& node = "n0") {
    v1::EvidenceRequest request;
    request.set_suspects(true);
    return send(request, node);
  }
  bool send_moved(const std::string& node) {
    v1::EvidenceRequest request;
    request.set_moved(true);
    return send(request, node);
  }
  bool answer(int64_t still_seconds, const std::vector<uint32_t>& ranks = {0, 1, 2}) {
    bool is_logged = true;
    for (const uint32_t rank : ranks) {
      hang.worker(rank).set_still_ms(still_seconds * 1000);
      v1::EvidenceRequest request;
      *request.mutable_evidence() = hang.node_of(rank);
      is_logged = send(request, all[rank]) && is_logged;
    }
    return is_logged;
  }
  void stand_still_for_ten_seconds() {
    pass(10);
    ASSERT_TRUE(suspect());
    answer(10);
  }

  enum class Error : uint8_t { kOwn, kExit, kConsequence };
  void fail_with(uint32_t rank, Error error, int64_t age_ms) {
    v1::FailRequest request;
    request.set_run(id);
    request.set_node(all[rank]);
    request.set_round(run().last_round());
    request.set_reason(error == Error::kConsequence ? "Connection reset by peer"
                                                    : "error " + std::to_string(rank));
    v1::WorkerFailure& failure = *request.mutable_failure();
    failure.set_rank(rank);
    failure.set_age_us(age_ms * 1000);
    failure.set_has_exception(error != Error::kExit);
    failure.set_is_consequence(error == Error::kConsequence);
    failure.set_location("train.py:7 in main");
    must(Kind::kFail, request);
    state->runs().check_invariants();
  }
  [[nodiscard]] bool waits_for_cause(const std::string& node) const {
    v1::DescribeRequest request;
    request.set_run(id);
    request.set_node(node);
    request.set_cause_of_round(1);
    return state->ask(Kind::kDescribe, request.SerializeAsString()).what == Answer::What::kWait;
  }
  [[nodiscard]] Names parked() const {
    Names found;
    for (const auto& [name, node] : state->runs().find(id)->nodes())
      if (node.is_parked() || node.row.failures_us_size() != 0) found.push_back(name);
    return found;
  }
  size_t rows_of_diagnosis() {
    restart();
    size_t rows = 0;
    for (const auto& [from, to] : {std::pair("jd", "je"), std::pair("ji", "jj"), std::pair("jv", "jw")})
      EXPECT_TRUE(engine.scan(from, to, [&](auto, auto) { return ++rows != 0; }).is_ok());
    return rows;
  }

  const Names all{"n0", "n1", "n2"};
  StalledRound hang{3};
  bool can_resume = false;
};

TEST_F(HangInquiry, ASuspectedHangIsShownWithoutReportsAndGoesWhenTheWorkersMove) {
  launch();
  stand_still_for_ten_seconds();
  restart();
  EXPECT_EQ(summary().status(), "stalled");
  EXPECT_THAT(detail().verdict(),
              testing::EndsWith("2 ranks wait. Its goodput is unknown, because no step was seen."));
  EXPECT_EQ(summary().culprit(), "n1");
  EXPECT_THAT(summary().why(), StartsWith("no progress for 10 s; rank 1 on node n1, at train.py:41 in load"));
  EXPECT_EQ(nodes().nodes(0).name(), "n1");
  EXPECT_THAT(nodes().nodes(0).note(), HasSubstr("train.py:41"));
  const v1::Diagnosis diagnosis = detail().diagnosis();
  EXPECT_TRUE(diagnosis.is_suspected());
  ASSERT_EQ(diagnosis.stacks_size(), 2);
  EXPECT_EQ(diagnosis.stacks(0).ranks() + " | " + diagnosis.stacks(1).ranks(), "1 | 0, 2");

  uint64_t inquiries = 0;
  for (int64_t seconds = 40; seconds < 7200; seconds += 30) {
    const uint64_t before = inquiry();
    pass(30);
    if (inquiry() != before && answer(seconds)) ++inquiries;
  }
  EXPECT_EQ(run().state(), v1::RUNNING) << "the user has set no limit";
  EXPECT_THAT(inquiries, testing::AllOf(testing::Gt(3U), testing::Lt(12U)));
  EXPECT_TRUE(send_moved("n2"));
  EXPECT_EQ(summary().status(), "running");
  EXPECT_FALSE(detail().has_diagnosis());
  EXPECT_EQ(rows_of_diagnosis(), 1U);
}

TEST_F(HangInquiry, AHeldCallEndsWithTheInquiryAndWithItsVerdict) {
  launch();
  v1::InquiryRequest held;
  held.set_seen(0);
  const Answer waiting = ask_inquiry(held);
  ASSERT_EQ(waiting.what, Answer::What::kWait);
  pass(10);
  suspect();
  EXPECT_THAT(last_touched, testing::Contains(waiting.keys[0]));
  EXPECT_EQ(ask_inquiry(held).what, Answer::What::kDone);
  held.set_seen(1);
  EXPECT_EQ(ask_inquiry(held).what, Answer::What::kWait);
  answer(10);
  EXPECT_THAT(ask_inquiry(held).response, HasSubstr("rank 1 on node n1"));
  held.set_knows_verdict(true);
  EXPECT_EQ(ask_inquiry(held).what, Answer::What::kWait);
}

TEST_F(HangInquiry, RepeatedRequestsAndAnIdleWorkerStayOutOfTheLog) {
  launch();
  hang = StalledRound(3);
  hang.worker(0).set_state(v1::WorkerEvidence::MOVING);
  pass(10);
  EXPECT_TRUE(suspect("n1"));
  EXPECT_FALSE(suspect("n2"));
  EXPECT_TRUE(answer(10, {1}));
  EXPECT_FALSE(answer(10, {1}));
  answer(10, {0, 2});
  EXPECT_EQ(summary().status(), "running");
  pass(9);
  EXPECT_FALSE(suspect("n1"));
  pass(1);
  EXPECT_TRUE(suspect("n1"));
}

TEST_F(HangInquiry, HangTimeoutWaitsForEvidenceAndBlamesByIt) {
  config.set_hang_ms(5000);
  launch();
  report(7);
  pass(5);
  EXPECT_EQ(run().state(), v1::RUNNING);
  answer(5, {0, 1});
  restart();
  answer(5, {2});
  EXPECT_THAT(run().cause(),
              StartsWith("a worker on node n1 failed: rank 1 hangs: no step for 5.0 s; rank 1 on"));
  EXPECT_EQ(run().failures(), 1U);
  EXPECT_EQ(parked(), Names{"n1"});
  rejoin(all);
  restart();
  const v1::RoundRecord record = rounds().rounds(0);
  EXPECT_TRUE(record.hung() && record.is_final());
  EXPECT_EQ(record.verdict().rank(), 1U);
  EXPECT_EQ(blamed().nodes(0).last().verdict().location(), "train.py:41 in load");
  EXPECT_EQ(detail().diagnosis().stacks_size(), 2);
  EXPECT_FALSE(detail().diagnosis().is_suspected());
}

TEST_F(HangInquiry, AnUnknownCulpritCostsTheBudgetAndNoNodeItsSeat) {
  config.set_hang_ms(5000);
  launch();
  report(7);
  pass(5);
  answer(5, {0, 2});
  pass(9);
  EXPECT_EQ(run().state(), v1::RUNNING);
  pass(1);
  EXPECT_THAT(run().cause(), StartsWith("the workers hang: no step for 15.0 s; the culprit is unknown"));
  fail_with(0, Error::kOwn, 0);
  rejoin(all);
  EXPECT_EQ(run().last_round(), 2U);
  EXPECT_EQ(run().failures(), 1U);
  EXPECT_EQ(parked(), Names{});
  EXPECT_EQ(blamed().nodes_size(), 0);
}

TEST_F(HangInquiry, AWorkerThatMovesWithoutAStepDoesNotPutOffTheHangTimeout) {
  config.set_hang_ms(5000);
  launch();
  report(7);
  pass(5);
  answer(5, {1});
  send_moved("n1");
  answer(5, {0, 2});
  EXPECT_TRUE(run().ended_hung());
  EXPECT_EQ(run().culprit(), "");
}

TEST_F(HangInquiry, WithOlderAgentsOnlyARankBehindAllOthersIsBlamed) {
  config.set_hang_ms(5000);
  launch(/*gives_evidence=*/false);
  report(7);
  report(8, "n0");
  pass(5);
  EXPECT_TRUE(run().ended_hung());
  EXPECT_EQ(run().culprit(), "");
  rejoin(all);
  report(7, "n2");
  for (const char* node : {"n0", "n1"}) report(8, node);
  pass(5);
  EXPECT_EQ(run().culprit(), "n2");
  EXPECT_THAT(run().cause(), HasSubstr("it is at step 7, the median at 8"));
}

TEST_F(HangInquiry, StallTimeoutEndsARoundBeforeItsFirstStepOnFreshEvidence) {
  config.set_hang_ms(5000);
  config.set_stall_ms(25'000);
  launch();
  stand_still_for_ten_seconds();
  pass(14);
  EXPECT_EQ(inquiry(), 1U);
  pass(1);
  EXPECT_EQ(run().state(), v1::RUNNING);
  answer(25);
  EXPECT_THAT(run().cause(), StartsWith("a worker on node n1 failed: rank 1 hangs: no progress for 25.0 s"));
  EXPECT_EQ(run().failures(), 1U);
}

TEST_F(HangInquiry, StallTimeoutLeavesReportingWorkersToHangTimeout) {
  config.set_hang_ms(100'000);
  config.set_stall_ms(10'000);
  launch();
  report(1);
  stand_still_for_ten_seconds();
  EXPECT_EQ(run().state(), v1::RUNNING);
  EXPECT_EQ(summary().culprit(), "n1");
  report(2);
  EXPECT_FALSE(detail().has_diagnosis());
}

TEST_F(HangInquiry, AnAnnouncedCheckpointIsNeitherSuspectedNorEnded) {
  config.set_stall_ms(20'000);
  launch();
  stand_still_for_ten_seconds();
  move(v1::JOB_CHECKPOINTING);
  EXPECT_EQ(summary().status(), "checkpointing");
  pass(600);
  pass(600);
  EXPECT_FALSE(suspect());
  move(v1::JOB_RUNNING);
  EXPECT_TRUE(suspect());
  answer(1210);
  EXPECT_EQ(run().state(), v1::RUNNING) << "the limit counts from the end of the checkpoint";
}

TEST_F(HangInquiry, LateEvidenceCorrectsTheVerdict) {
  launch();
  pass(10);
  suspect();
  answer(10, {0, 2});
  pass(10);
  EXPECT_THAT(summary().why(), HasSubstr("the culprit is unknown"));
  answer(20, {1});
  EXPECT_EQ(summary().culprit(), "n1");
}

TEST_F(HangInquiry, AHangOutlastsTheLossOfANodeThatHadAnswered) {
  change_version(ClusterVersion::k8);
  launch();
  stand_still_for_ten_seconds();
  pass(30);
  ASSERT_TRUE(answer(40, {0, 1}));
  pass(10);
  lose("n2");
  restart();
  EXPECT_EQ(detail().diagnosis().verdict().rank(), 1U);
  EXPECT_EQ(run().culprit(), "n2");
}

TEST_F(HangInquiry, TheWaitForASilentNodeIsNoHang) {
  change_version(ClusterVersion::k8);
  launch();
  pass(10);
  ASSERT_TRUE(suspect());
  answer(10, {0, 2});
  pass(10);
  ASSERT_TRUE(detail().has_diagnosis());
  lose("n1");
  EXPECT_EQ(rows_of_diagnosis(), 0U);
}

TEST_F(HangInquiry, ARoundThatGoesOnAfterAnInterruptionForgetsItsHang) {
  change_version(ClusterVersion::k8);
  can_resume = true;
  launch();
  stand_still_for_ten_seconds();
  lose("n2");
  for (const std::string& node : all) {
    v1::ResumeRequest request;
    request.set_run(id);
    request.set_node(node);
    request.set_incarnation(7);
    request.set_round(1);
    apply(Kind::kResume, request);
  }
  ASSERT_EQ(run().state(), v1::RUNNING);
  leave("n0", /*finished=*/false);
  EXPECT_EQ(rows_of_diagnosis(), 0U);
}

TEST_F(HangInquiry, BeforeClusterVersion8OnlyAFailureKeepsAHang) {
  change_version(ClusterVersion::k7);
  launch();
  stand_still_for_ten_seconds();
  leave("n0", /*finished=*/false);
  EXPECT_EQ(rows_of_diagnosis(), 0U);
}

TEST_F(HangInquiry, ADowngradeRemovesAllOfIt) {
  config.set_stall_ms(10'000);
  launch();
  stand_still_for_ten_seconds();
  join("n3");
  rejoin(all);
  v1::EvidenceRequest request;
  request.set_suspects(true);
  ASSERT_TRUE(send(request, "n0"));
  EXPECT_EQ(rows_of_diagnosis(), 2U);
  change_version(ClusterVersion::k4);
  EXPECT_EQ(rows_of_diagnosis(), 0U);
  EXPECT_FALSE(run().ended_hung() || run().has_ended_verdict());
  EXPECT_EQ(ask_inquiry().status.code(), Code::kUnimplemented);
  change_version(ClusterVersion::k5);
  EXPECT_EQ(inquiry(), 0U);
}

TEST_F(HangInquiry, OnlyClusterVersion6KeepsTheExceptionOfARank) {
  const auto stored = [&] {
    restart();
    std::string rows;
    EXPECT_TRUE(engine.scan("jv", "jw", [&](auto, auto value) { return !(rows += value).empty(); }).is_ok());
    return rows;
  };
  launch();
  hang.worker(1).set_exception("KeyError");
  hang.worker(1).set_is_starting(true);
  stand_still_for_ten_seconds();
  const std::string of_version_5 = stored();
  EXPECT_THAT(of_version_5 + summary().why(), testing::Not(HasSubstr("KeyError")));

  change_version(ClusterVersion::k6);
  pass(30);
  answer(10);
  EXPECT_THAT(stored(), HasSubstr("KeyError"));
  EXPECT_THAT(summary().why(), HasSubstr("it has raised KeyError"));
  change_version(ClusterVersion::k5);
  EXPECT_EQ(stored(), of_version_5);
}

TEST_F(HangInquiry, OnlyStallTimeoutEndsAProcessThatOutlastsAllScriptsAndNoRoundFollows) {
  change_version(ClusterVersion::k9);
  config.set_hang_ms(15'000);
  config.set_stall_ms(40'000);
  launch();
  report(1);
  for (const uint32_t rank : {0, 2}) hang.worker(rank).set_state(v1::WorkerEvidence::EXITED);
  hang.worker(1).set_has_ended(true);
  stand_still_for_ten_seconds();
  EXPECT_EQ(detail().diagnosis().verdict().kind(), v1::Verdict::ENDED);
  for (int seconds = 11; seconds < 40; ++seconds) {
    pass(1);
    answer(seconds);
    ASSERT_EQ(run().state(), v1::RUNNING) << seconds;
  }
  pass(1);
  answer(40);
  EXPECT_EQ(run().state(), v1::CLOSED);
  EXPECT_FALSE(run().succeeded());
  EXPECT_THAT(run().cause(),
              StartsWith("rank 1 on node n1, at train.py:41 in load: the script has ended on all ranks"));
}
TEST_F(HangInquiry, TheCauseNamesStallTimeout) {
  change_version(ClusterVersion::k6);
  config.set_stall_ms(10'000);
  launch();
  hang.worker(1).set_is_starting(true);
  stand_still_for_ten_seconds();
  EXPECT_THAT(run().cause(), HasSubstr("no progress for 10.0 s (stall_timeout)"));
}

TEST_F(HangInquiry, TheCauseSaysIfStallTimeoutHasEndedTheStart) {
  change_version(ClusterVersion::k6);
  config.set_stall_ms(10'000);
  launch();
  for (const uint32_t rank : {0, 1, 2}) hang.worker(rank).set_is_starting(true);
  stand_still_for_ten_seconds();
  EXPECT_THAT(run().cause(), HasSubstr("during the start; raise stall_timeout"));
}

using FirstFailure = HangInquiry;

TEST_F(FirstFailure, ANodeThatHasFinishedEarlyExplainsTheConsequences) {
  change_version(ClusterVersion::k6);
  launch();
  hang = StalledRound(3);  // A suspicion that names nobody explains nothing.
  stand_still_for_ten_seconds();
  leave("n2", /*finished=*/true);
  fail_with(0, Error::kConsequence, 0);
  EXPECT_EQ(run().culprit(), "n2");
  EXPECT_THAT(run().cause(), StartsWith("rank 2 on node n2 exited with code 0"));
  fail_with(1, Error::kOwn, 0);
  EXPECT_EQ(run().culprit(), "n1");
}

TEST_F(FirstFailure, ARunThatNeedsAFinishedNodeIsClosedOnceItsCauseIsFinal) {
  change_version(ClusterVersion::k6);
  launch();
  leave("n2", /*finished=*/true);
  fail_with(0, Error::kConsequence, 0);
  EXPECT_EQ(run().state(), v1::FORMING);
  leave("n1", /*finished=*/false);
  EXPECT_EQ(run().state(), v1::CLOSED);
  EXPECT_THAT(run().cause(), testing::AllOf(StartsWith("rank 2 "), HasSubstr("node n2 had finished")));
}

TEST_F(FirstFailure, ASpareTakesTheSeatOfAFinishedNode) {
  change_version(ClusterVersion::k6);
  launch();
  join("n3");
  leave("n2", /*finished=*/true);
  fail_with(0, Error::kConsequence, 0);
  rejoin({"n1", "n0"});
  EXPECT_NE(run().state(), v1::CLOSED);
}

TEST_F(FirstFailure, BeforeClusterVersion6ANodeThatHasFinishedIsNotNamedAndIsAwaited) {
  launch();
  leave("n2", /*finished=*/true);
  fail_with(0, Error::kConsequence, 0);
  rejoin({"n0", "n1"});
  EXPECT_EQ(run().culprit(), "");
  EXPECT_EQ(run().state(), v1::FORMING);
}

TEST_F(FirstFailure, AnExceptionReplacesTheConsequencesThatWereReportedBeforeIt) {
  launch();
  pass(60);
  fail_with(2, Error::kConsequence, 100);
  EXPECT_EQ(run().culprit(), "");
  EXPECT_TRUE(waits_for_cause("n2"));
  rejoin({"n1"});
  pass(4);
  restart();
  fail_with(0, Error::kOwn, 10);  // It was printed only after the worker's `finally`.
  EXPECT_EQ(run().cause(), "a worker on node n0 failed: error 0");
  EXPECT_FALSE(waits_for_cause("n2"));
  EXPECT_TRUE(waits_for_cause("n0"));
  rejoin({"n2"});
  EXPECT_EQ(parked(), Names{"n0"});
  EXPECT_EQ(run().failures(), 1U);
  const v1::RoundRecord record = detail().last_restart();
  EXPECT_EQ(record.error(), "error 0");
  EXPECT_EQ(record.verdict().text(),
            "rank 0 on node n0, at train.py:7 in main: it was the first to raise an exception");
}

TEST_F(FirstFailure, OfSeveralExceptionsTheEarliestIsTheCause) {
  launch();
  pass(60);
  fail_with(2, Error::kOwn, 500);
  pass(4);
  fail_with(1, Error::kOwn, 4000);
  fail_with(1, Error::kConsequence, 9000);
  EXPECT_EQ(run().culprit(), "n2");
  fail_with(0, Error::kOwn, 5000);
  EXPECT_EQ(run().culprit(), "n0");
  EXPECT_EQ(parked(), Names{"n0"});
}

TEST_F(FirstFailure, AnExitReplacesAConsequenceOnlyIfItCanHaveCausedIt) {
  launch();
  pass(60);
  fail_with(2, Error::kConsequence, 0);
  pass(5);
  fail_with(1, Error::kExit, 0);
  EXPECT_EQ(run().culprit(), "");
  fail_with(0, Error::kExit, 4900);
  EXPECT_EQ(run().culprit(), "n0");
}

TEST_F(FirstFailure, ConsequencesAloneBlameNobody) {
  launch();
  for (const uint32_t rank : {2, 0, 1}) fail_with(rank, Error::kConsequence, 0);
  rejoin({"n0", "n1"});
  EXPECT_FALSE(waits_for_cause("n2"));
  EXPECT_EQ(run().ended_reporter(), "n2");
  EXPECT_EQ(parked(), Names{});
  EXPECT_EQ(detail().last_restart().error(), "Connection reset by peer");
}

TEST_F(FirstFailure, TheTimeoutOfACollectiveBlamesTheSuspectedRank) {
  launch();
  stand_still_for_ten_seconds();
  fail_with(0, Error::kConsequence, 0);
  EXPECT_EQ(run().culprit(), "n1");
  EXPECT_TRUE(waits_for_cause("n0"));
  EXPECT_EQ(detail().diagnosis().verdict().rank(), 1U);
  lose("n2");
  EXPECT_EQ(parked(), Names{"n2"});
  EXPECT_FALSE(detail().last_restart().has_verdict());
}

TEST_F(FirstFailure, TheReportOfAnOlderAgentYieldsToAnEarlierException) {
  launch();
  pass(60);
  fail("n2", "rank 2 ended with exit code 1");
  fail_with(1, Error::kOwn, 0);
  EXPECT_EQ(run().culprit(), "n2");
  fail_with(0, Error::kOwn, 3000);
  EXPECT_EQ(run().culprit(), "n0");
}

TEST_F(FirstFailure, BeforeClusterVersion5TheFirstReportStays) {
  change_version(ClusterVersion::k4);
  launch();
  fail_with(2, Error::kConsequence, 0);
  fail_with(0, Error::kOwn, 0);
  EXPECT_EQ(run().culprit(), "n2");
  EXPECT_FALSE(run().has_ended_verdict());
}

}  // namespace
}  // namespace rallypoint::server
