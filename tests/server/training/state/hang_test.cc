// Workers that stand still, from their reports to the end of their round: what jobs find, runs must act on.
#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server {
namespace {

class HangTest : public RallyStateTest {
 protected:
  /// Two nodes with one worker each meet.
  void meet(int64_t hang_ms, int64_t straggler_steps = 0) {
    for (const char* name : {"a", "b"}) {
      v1::JoinRequest join;
      join.set_run("r");
      join.mutable_node()->set_name(name);
      join.mutable_node()->set_incarnation(7);
      join.mutable_node()->set_local_world_size(1);
      join.mutable_config()->set_min_nodes(2);
      join.mutable_config()->set_hang_ms(hang_ms);
      join.mutable_config()->set_straggler_steps(straggler_steps);
      apply(Kind::kJoin, join);
    }
    ASSERT_EQ(state->runs().find("r")->row().state(), v1::RUNNING);
  }
  void report(uint32_t rank, int64_t step) {
    v1::ReportRequest report;
    report.set_job("r");
    report.set_attempt(state->runs().find("r")->row().attempt());
    report.mutable_worker()->set_rank(rank);
    report.mutable_worker()->set_node(rank == 0 ? "a" : "b");
    report.mutable_worker()->set_step(step);
    const Answer answer = apply(Kind::kReport, report);
    ASSERT_TRUE(answer.status.is_ok()) << answer.status;
  }
  void pass(int64_t milliseconds) { advance(Duration::millis(milliseconds)); }
  void move(v1::JobState to) {
    v1::MoveRequest move;
    move.set_job("r");
    move.set_to(to);
    ASSERT_TRUE(apply(Kind::kMoveJob, move).status.is_ok());
  }
  [[nodiscard]] const v1::Run& run() const { return state->runs().find("r")->row(); }
  [[nodiscard]] const v1::Job& job() const { return state->jobs().find("r")->row(); }
};

TEST_F(HangTest, AWorkerThatMakesNoStepBreaksItsRound) {
  meet(5000);
  report(0, 10);
  report(1, 9);
  pass(3000);
  report(0, 11);
  report(1, 9);  // it lives, and says that it is where it was
  pass(1999);
  EXPECT_FALSE(run().broken());
  restart();
  pass(1);
  EXPECT_TRUE(run().broken());
  EXPECT_EQ(run().culprit(), "b");
  EXPECT_EQ(run().cause(), "a worker on node b failed: rank 1 hangs: no step for 5.0 s; it is at step 9, the median at 11");
  EXPECT_EQ(job().state(), v1::JOB_RESTARTING);
  EXPECT_EQ(job().culprit(), "b");
  EXPECT_EQ(run().failures(), 1u);
}

TEST_F(HangTest, OfAllThatStandStillTheOneWithTheFewestStepsIsTheCulprit) {
  meet(5000);
  report(1, 10);
  pass(100);
  report(0, 9);
  pass(100);
  report(0, 9);
  pass(5000);
  ASSERT_TRUE(run().broken());
  EXPECT_EQ(run().culprit(), "a") << "rank 1 has stood still for longer, but it waits for rank 0";
}

TEST_F(HangTest, NobodyHangsWhoReportsNoStepsOrIfNobodyAsksForIt) {
  meet(5000);
  report(0, 0);
  pass(60'000);
  EXPECT_FALSE(run().broken());
  report(0, 1);
  pass(4000);
  v1::ConfigureRequest off;
  off.set_run("r");
  off.mutable_config()->set_hang_ms(0);
  ASSERT_TRUE(apply(Kind::kConfigure, off).status.is_ok());
  pass(60'000);
  EXPECT_FALSE(run().broken());
  off.mutable_config()->set_hang_ms(1000);
  ASSERT_TRUE(apply(Kind::kConfigure, off).status.is_ok());
  pass(999);
  EXPECT_FALSE(run().broken()) << "what was before does not count";
  pass(1);
  EXPECT_TRUE(run().broken());
}

TEST_F(HangTest, ACheckpointIsNoHang) {
  meet(5000);
  report(0, 10);
  report(1, 10);
  move(v1::JOB_CHECKPOINTING);
  pass(60'000);
  EXPECT_FALSE(run().broken());
  move(v1::JOB_RUNNING);
  pass(4999);
  EXPECT_FALSE(run().broken());
  pass(1);
  EXPECT_TRUE(run().broken());
}

TEST_F(HangTest, APromiseOfAnyNodeExcusesAll) {
  meet(5000);
  report(0, 10);
  report(1, 10);
  v1::PromiseRequest promise;
  promise.set_run("r");
  promise.set_node("a");
  promise.set_incarnation(7);
  promise.set_for_ms(20'000);
  ASSERT_TRUE(apply(Kind::kPromise, promise).status.is_ok());
  pass(5000);
  EXPECT_FALSE(run().broken());
  pass(19'999);
  EXPECT_FALSE(run().broken());
  pass(1);
  EXPECT_TRUE(run().broken()) << "five seconds after the end of the promise";
}

// Members of earlier releases write these events, and all members must have the same state.
TEST_F(HangTest, ExtremeStepsGiveTheEventsOfEarlierReleases) {
  meet(0, 10);
  report(0, 1);
  report(1, INT64_MIN);
  EXPECT_EQ(job().cause(), "rank 1 is -9223372036854775807 steps behind the median, 1");
  report(1, INT64_MAX);
  EXPECT_EQ(job().cause(), "rank 0 is 9223372036854775806 steps behind the median, 9223372036854775807");
}

TEST_F(HangTest, AStragglerIsToldOnceUntilItHasCaughtUp) {
  meet(0, 10);
  const uint64_t before = job().events();
  report(1, 5);
  report(0, 14);
  EXPECT_EQ(job().events(), before);
  report(0, 15);
  ASSERT_EQ(job().events(), before + 1);
  EXPECT_EQ(job().cause(), "rank 1 is 10 steps behind the median, 15");
  EXPECT_EQ(job().culprit(), "b");
  EXPECT_EQ(job().state(), v1::JOB_RUNNING);
  report(0, 17);
  report(1, 8);
  EXPECT_EQ(job().events(), before + 1);
  restart();
  report(0, 18);
  EXPECT_EQ(job().events(), before + 1) << "known after a restart";
  report(1, 14);
  report(0, 24);
  EXPECT_EQ(job().events(), before + 2) << "it had caught up, and fell behind again";
}

/// Found with the above: a job that saw its run only when there was news.
TEST_F(HangTest, AJobFollowsTheConfigOfItsRunAtOnce) {
  meet(0);
  EXPECT_EQ(job().state(), v1::JOB_RUNNING);
  v1::ConfigureRequest larger;
  larger.set_run("r");
  larger.mutable_config()->set_max_nodes(3);
  ASSERT_TRUE(apply(Kind::kConfigure, larger).status.is_ok());
  EXPECT_EQ(job().state(), v1::JOB_DEGRADED) << "there could be three now";
}

}  // namespace
}  // namespace rallypoint::server
