// What the cluster says of jobs under cluster version 6: counted steps, pauses, crash loops and slow jobs.
#include "tests/server/training/state/job_status_support.h"

namespace rallypoint::server {
namespace {

using testing::HasSubstr;

class JobTrouble : public JobStatusTest {
 protected:
  /// A count, and its age in seconds.
  using Marks = std::vector<std::pair<int64_t, int64_t>>;

  JobTrouble() { change_version(ClusterVersion::k6); }

  v1::CountStepsResponse count(const Marks& marks, const std::string& node = "a") {
    v1::CountStepsRequest request;
    request.set_job(id);
    request.set_attempt(state->runs().find(id)->round()->attempt());
    request.set_node(node);
    request.add_counts(marks.back().first);
    for (const auto& [steps, seconds] : marks) {
      v1::CountStepsRequest::Mark& mark = *request.add_marks();
      mark.set_count(steps);
      mark.set_age_us(seconds * kSecond);
    }
    if (steps_before) request.set_steps_before(*steps_before);
    request.set_is_busy(is_busy);
    const Answer answer = apply(Kind::kCountSteps, request);
    v1::CountStepsResponse response;
    EXPECT_TRUE(answer.status.is_ok() && response.ParseFromString(answer.response)) << answer.status;
    return response;
  }
  /// Reports each second, beginning with the count `first`. Returns the last count.
  int64_t count_for(int64_t seconds, int64_t first, int64_t per_second) {
    for (int64_t second = 0; second <= seconds; ++second) {
      if (second != 0) pass(1);
      count({{first + second * per_second, 0}});
    }
    return first + seconds * per_second;
  }
  void crash(const std::string& reason = "FileNotFoundError: train.bin") {
    fail("a", reason);
    rejoin({"a"});
  }
  int64_t lost_seconds(int64_t (v1::LostTime::*part)() const) { return (summary().lost().*part)() / kSecond; }

  std::optional<int64_t> steps_before = 0;
  bool is_busy = false;
};

TEST_F(JobTrouble, CountedStepsGiveTheWholeCostOfARestartAlsoIfTheyComeLate) {
  meet({"a", "b"});
  pass(109);
  count({{1, 100}, {901, 10}});
  lose("b");
  EXPECT_EQ(count({{901, 10}, {981, 2}}).next_ms(), 0U);
  pass(5);
  rejoin({"a"});
  join("c");
  pass(42);
  EXPECT_THAT(summary().why(), HasSubstr("restarted 42 s ago, and has made no step yet"));
  restart();
  steps_before = 880;
  pass(51);
  count({{1, 51}, {511, 0}}, "c");
  EXPECT_EQ(lost_seconds(&v1::LostTime::detection_us), 2);
  EXPECT_EQ(lost_seconds(&v1::LostTime::rendezvous_us), 5);
  EXPECT_EQ(lost_seconds(&v1::LostTime::startup_us), 42);
  EXPECT_EQ(lost_seconds(&v1::LostTime::repeated_us), 10);
  EXPECT_EQ(summary().steps().median(), 1391);
  EXPECT_DOUBLE_EQ(summary().steps().per_second(), 10);
  EXPECT_EQ(summary().goodput_certainty(), v1::JobSummary::MEASURED);
}

TEST_F(JobTrouble, WithoutTheOptimizersOwnCountRepeatedStepsAreUnknown) {
  steps_before.reset();
  meet({"a"});
  count_for(20, 1, 1);
  EXPECT_EQ(summary().goodput_certainty(), v1::JobSummary::MEASURED);
  crash();
  pass(5);
  count_for(4, 1, 1);
  EXPECT_EQ(summary().steps().median(), 21 + 5);
  EXPECT_TRUE(summary().lost().repeated_unknown());
  EXPECT_THAT(detail().verdict(), HasSubstr("At most 83 %"));
}

TEST_F(JobTrouble, CountedStepsArmNoTimeoutAndAreNoReports) {
  config.set_hang_ms(5000);
  config.set_straggler_steps(2);
  meet({"a", "b"});
  count({{1, 0}}, "b");
  count_for(30, 1, 10);
  pass(600);
  EXPECT_EQ(run().last_round(), 1U);
  EXPECT_EQ(run().state(), v1::RUNNING);
  EXPECT_TRUE(state->jobs().find(id)->workers_by_rank().empty());
  // The count of b is old, and must not look like a lag.
  const v1::JobNodesResponse shown = nodes();
  for (const v1::JobNode& node : shown.nodes()) EXPECT_EQ(node.step(), node.name() == "a" ? 301 : 0);
}

TEST_F(JobTrouble, ReportsTakePrecedenceForTheRestOfTheLaunch) {
  meet({"a"});
  report(0);
  count_for(10, 1, 100);
  EXPECT_EQ(summary().steps().median(), 1001);
  train(1, 5);
  EXPECT_EQ(count({{2000, 0}}).next_ms(), 0U);
  EXPECT_EQ(summary().steps().median(), 5);
  EXPECT_DOUBLE_EQ(summary().steps().per_second(), 1);
  crash();
  EXPECT_EQ(count({{1, 0}}).next_ms(), 0U);
  EXPECT_FALSE(summary().steps().is_counted());
}

TEST_F(JobTrouble, AFewNodesOfEachJobReportAndTheirPaceBoundsTheWrites) {
  Names names;
  for (int i = 0; i < 20; ++i) names.push_back("n" + std::to_string(i));
  for (int job = 0; job < 226; ++job) {
    id = "job" + std::to_string(job);
    meet(names);
    const size_t wanted = job < 6 ? 16 : job == 6 ? 4 : 1;
    for (size_t i = 0; i < names.size(); ++i) EXPECT_EQ(count({{1, 0}}, names[i]).next_ms() != 0, i < wanted);
  }
  restart();
  pass(7);
  id = "job0";
  const uint32_t next_ms = count({{70, 0}}, "n0").next_ms();
  EXPECT_NEAR(next_ms, (100 + 219) * 20, 250);
  EXPECT_EQ(count({{70, 0}}, "n1").next_ms(), next_ms);
  pass(12);  // A job is not stalled because the cluster has asked for few reports.
  EXPECT_EQ(summary().status(), "running");
  pass(3);
  EXPECT_EQ(summary().why(), "no agent has reported a step for 15 s");
}

TEST_F(JobTrouble, BusyWorkersWithoutStepsPauseAndStillOnesStall) {
  meet({"a"});
  const int64_t last = count_for(30, 1, 1);
  pass(30);
  is_busy = true;
  count({{last, 30}});
  EXPECT_EQ(summary().status(), "paused");
  EXPECT_EQ(summary().trouble(), v1::JobSummary::NONE);
  EXPECT_DOUBLE_EQ(summary().goodput(), 0.5);
  is_busy = false;
  pass(61);
  count({{last, 91}});
  EXPECT_EQ(summary().status(), "stalled");
  count({{last + 1, 0}});
  EXPECT_EQ(summary().status(), "running");
  EXPECT_EQ(lost_seconds(&v1::LostTime::paused_us), 90);
  pass(60);  // This may be the next checkpoint.
  count({{last + 1, 60}});
  EXPECT_EQ(summary().status(), "paused");
}

TEST_F(JobTrouble, ACountThatWentBackOnceDoesNotMakeAllLaterRoundsRepetitions) {
  max_rounds_without_step = 2;
  meet({"a"});
  count_for(120, 1, 100);
  for (const int64_t resumed_at : {1900, 4900, 7900}) {
    crash();
    steps_before = resumed_at;
    count_for(31, 1, 100);
  }
  EXPECT_EQ(rounds().rounds(0).step_to_reach(), 8001);
  crash();
  EXPECT_EQ(run().state(), v1::RUNNING);
}

TEST_F(JobTrouble, AScriptThatFailsAfterALongStartIsInACrashLoop) {
  meet({"a"});
  for (int round = 1; round <= 3; ++round) {
    pass(1200);
    crash("out of memory");
  }
  EXPECT_EQ(summary().status(), "failing");
  EXPECT_EQ(summary().goodput_certainty(), v1::JobSummary::UNKNOWN);
}

TEST_F(JobTrouble, ARestartThatNeverGetsToAStepIsAStall) {
  meet({"a"});
  count_for(5, 1, 1);
  crash();
  pass(660);
  EXPECT_EQ(summary().why(), "no worker has made a step for 11 min");
}

TEST_F(JobTrouble, BusyWorkersWhoseCountEndsAfterAWarmUpHaveNoGoodput) {
  meet({"a"});
  count_for(2, 1, 1);
  pass(3600);
  is_busy = true;
  count({{3, 3600}});
  EXPECT_EQ(summary().trouble(), v1::JobSummary::NONE);
  EXPECT_EQ(summary().goodput_certainty(), v1::JobSummary::UNKNOWN);
}

TEST_F(JobTrouble, AStallThatEndsStaysLostButAnAnnouncedPauseAndANewPaceDoNot) {
  meet({"a"});
  train(1, 100);
  pass(91);
  train(101, 110);
  EXPECT_EQ(lost_seconds(&v1::LostTime::paused_us), 90);
  move(v1::JOB_CHECKPOINTING);
  pass(300);
  move(v1::JOB_RUNNING);
  restart();
  train(111, 120);
  EXPECT_EQ(rounds().rounds(0).pauses(), 1U);
  train(121, 200, 60);
  EXPECT_EQ(rounds().rounds(0).pauses(), 3U);
  crash();
  EXPECT_EQ(summary().lost().paused_us(), rounds().rounds(1).paused_us());
}

TEST_F(JobTrouble, WorkersThatAnOutageFreezesHavePaused) {
  meet({"a"});
  count_for(60, 1, 1);
  wall_offset_us += 68 * kSecond;
  count({{61, 68}, {81, 48}, {82, 0}});
  EXPECT_EQ(lost_seconds(&v1::LostTime::paused_us), 47);
  EXPECT_EQ(summary().elapsed_us(), 128 * kSecond);
  EXPECT_DOUBLE_EQ(summary().steps().per_second(), 1);
  EXPECT_DOUBLE_EQ(summary().steps().mean_per_second(), 1);

  id = "reports";
  meet({"a"});
  train(1, 61);
  wall_offset_us += 68 * kSecond;
  report(82);
  EXPECT_EQ(lost_seconds(&v1::LostTime::paused_us), 47);
  wall_offset_us += 86'400 * kSecond;  // a wrong clock
  train(83, 90);
  EXPECT_EQ(lost_seconds(&v1::LostTime::paused_us), 47);
}

TEST_F(JobTrouble, AJobAtAQuarterOfItsSpeedStaysSlowAlsoAfterARestart) {
  meet({"a"});
  int64_t last = count_for(60, 1, 8);
  last = count_for(1000, last, 2);
  EXPECT_EQ(summary().why(), "makes 2 steps/s; before, it made 8");
  crash();
  steps_before = last;
  last = count_for(25, 1, 2);
  EXPECT_EQ(summary().status(), "slow");
  count_for(25, last, 8);
  EXPECT_EQ(summary().status(), "running");
}

TEST_F(JobTrouble, OneJumpOfTheStepIsNotTheUsualRate) {
  meet({"a"});
  train(1, 15);
  train(100, 400);
  EXPECT_DOUBLE_EQ(summary().steps().usual_per_second(), 1);
}

TEST_F(JobTrouble, ACrashLoopNeedsAttentionUntilARoundLasts) {
  meet({"a"});
  for (int round = 1; round <= 25; ++round) {
    pass(10);
    EXPECT_EQ(summary().trouble(), round <= 3 ? v1::JobSummary::NONE : v1::JobSummary::CRASH_LOOP);
    crash();
  }
  EXPECT_EQ(detail().verdict(),
            "train is in a crash loop: 25 rounds have failed in 4 min without a step; the last cause: "
            "FileNotFoundError: train.bin. 0 % of its time was useful.");
  EXPECT_EQ(rounds().rounds(1).cost().total_us(), 0);
  EXPECT_EQ(rounds().rounds(2).cost().total_us(), 10 * kSecond);
  EXPECT_EQ(summaries().attention(), 1U);
  EXPECT_EQ(blamed().nodes(0).cost_us(), 250 * kSecond);
  const int64_t last = count_for(30, 1, 1);
  EXPECT_EQ(summary().status(), "failing");
  count_for(31, last, 1);
  EXPECT_EQ(summary().status(), "running");
}

TEST_F(JobTrouble, EachTroubleHasItsNumberWordToneAndPlaceInTheList) {
  const auto start = [&](const char* job, const Names& nodes) {
    id = job;
    meet(nodes);
  };
  start("stall", {"a"});
  train(1, 3);
  start("slowing", {"a"});
  count_for(40, count_for(100, 1, 10), 1);
  start("well", {"a"});
  start("failure", {"a"});
  v1::CloseRequest close;
  close.set_run(id);
  must(Kind::kClose, close);
  start("loop", {"a"});
  for (int round = 1; round <= 3; ++round) crash();
  start("empty", {"a"});
  lose("a");
  start("restart", {"a", "b"});
  lose("b");
  id = "wait";
  join("a");
  config.set_straggler_steps(5);
  start("straggler", {"a", "b", "c"});
  report(1);
  for (const char* node : {"a", "b"}) report(20, node);

  Names rows;
  const v1::JobSummariesResponse list = summaries();
  for (const v1::JobSummary& job : list.jobs())
    rows.push_back(job.id() + ' ' + std::to_string(job.trouble()) + ' ' + job.status() + ' ' +
                   v1::JobSummary::Tone_Name(job.tone()));
  EXPECT_EQ(rows,
            (Names{"loop 7 failing BAD", "stall 6 stalled BAD", "empty 5 stopped BAD",
                   "restart 4 restarting WARNING", "wait 3 waiting WARNING", "straggler 2 slow WARNING",
                   "slowing 1 slow WARNING", "failure 8 failed BAD", "well 0 running TONE_UNSPECIFIED"}));
  is_stale = true;
  EXPECT_EQ(summary().tone(), v1::JobSummary::TONE_UNSPECIFIED);
}

TEST_F(JobTrouble, ACrashLoopHidesARestartButNeitherAStallNorTheLossOfAllAgents) {
  meet({"a"});
  for (int round = 1; round <= 3; ++round) crash();
  train(1, 3);
  EXPECT_EQ(summary().status(), "failing");
  pass(20);
  EXPECT_EQ(summary().status(), "stalled");
  fail("a", "out of memory");
  EXPECT_EQ(summary().state(), v1::JOB_RESTARTING);
  EXPECT_EQ(summary().status(), "failing");
  lose("a");
  EXPECT_EQ(summary().status(), "stopped");
}

TEST_F(JobTrouble, LongRoundsThatFailAtTheSameStepAreACrashLoopToo) {
  meet({"a"});
  for (int round = 1; round <= 4; ++round) {
    train(1, 100, 10);
    EXPECT_EQ(summary().trouble(), v1::JobSummary::NONE);
    crash();
  }
  EXPECT_EQ(summary().trouble(), v1::JobSummary::CRASH_LOOP);
}

TEST_F(JobTrouble, AJobEndsAfterSoManyRoundsWithoutANewStep) {
  max_rounds_without_step = 2;
  meet({"a"});
  crash();
  count_for(5, 1, 1);
  crash();
  fail("a", "late steps");
  count({{1, 0}, {7, 0}});
  rejoin({"a"});
  leave("a", false);  // A planned end does not count.
  join("a");
  count_for(6, 1, 1);
  crash();
  EXPECT_EQ(run().state(), v1::RUNNING);
  restart();
  fail("a", "KeyError: 'loss'");
  v1::JoinRequest request;
  request.set_run(id);
  request.set_after_round(run().last_round());
  request.set_max_rounds_without_step(2);
  *request.mutable_node() = state->runs().find(id)->nodes().at("a").row.node();
  EXPECT_FALSE(apply(Kind::kJoin, request).status.is_ok());
  EXPECT_EQ(summary().state(), v1::JOB_FAILED);
  EXPECT_THAT(summary().why(), HasSubstr("2 rounds in a row made no new step (max_rounds_without_step)"));
  EXPECT_THAT(summary().why(), HasSubstr("KeyError: 'loss'"));
}

TEST_F(JobTrouble, AJobThatHasFailedComesBeforeHealthyOnesForAnHour) {
  id = "healthy";
  meet({"a"});
  id = "sick";
  config.set_restart_budget(0);
  meet({"a"});
  fail("a", "OOM");
  EXPECT_EQ(summaries().jobs(0).id(), "sick");
  EXPECT_EQ(summaries().verdict(), "1 job needs attention.");
  EXPECT_EQ(summaries().just_failed(), 1U);
  EXPECT_EQ(summaries().healthy(), 1U);
  pass(3661);
  EXPECT_EQ(summaries().jobs(0).id(), "healthy");
  EXPECT_EQ(summaries().attention(), 0U);
}

TEST_F(JobTrouble, AStaleAnswerCallsNoJobHealthy) {
  meet({"a"});
  count_for(20, 1, 1);
  is_stale = true;
  EXPECT_EQ(summaries().jobs(0).status(), "unknown");
  EXPECT_EQ(summary().goodput_certainty(), v1::JobSummary::UNKNOWN);
  EXPECT_TRUE(detail().time().is_stale());
  EXPECT_EQ(summaries().healthy(), 0U);
}

TEST_F(JobTrouble, ADowngradeLeavesNothingOfThis) {
  max_rounds_without_step = 5;
  meet({"a"});
  count_for(5, 1, 1);
  id = "reports";
  meet({"a"});
  train(1, 60);
  pass(60);
  report(61);
  crash();
  change_version(ClusterVersion::k5);
  restart();
  EXPECT_EQ(run().max_rounds_without_step(), 0U);
  EXPECT_TRUE(state->jobs().find("train")->rounds().all().empty());
  EXPECT_EQ(rounds().rounds_size(), 2);
  EXPECT_TRUE(engine.scan("jc", "jd", [](auto, auto) { return ADD_FAILURE(), false; }).is_ok());
  for (const auto& round : state->jobs().find(id)->rounds().all())
    for (const char* field : {"is_counted", "pause", "wall_offset", "step_ns", "usual", "long_steps"}) {
      v1::RoundRecord record = round.record;
      record.mutable_tally()->clear_longest_pause_us();
      record.mutable_tally()->clear_recent_pause_us();
      EXPECT_THAT(record.DebugString(), testing::Not(HasSubstr(field)));
    }
}

}  // namespace
}  // namespace rallypoint::server
