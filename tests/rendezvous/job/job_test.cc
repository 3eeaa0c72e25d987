// Jobs as stories: what people see of a run that they did not take part in.
#include "rendezvous/job/job.h"

#include <gmock/gmock.h>

#include "tests/rendezvous/job/job_support.h"

namespace rallypoint::rendezvous {
namespace {

using testing::Contains;
using testing::HasSubstr;

TEST(Job, ALifeFromTheQueueToItsEnd) {
  JobFixture f;
  f.submit(R"({"owner":"me"})");
  f.run_is(v1::FORMING, 0, 0, 0);
  f.run_is(v1::RUNNING, 1, 5);
  f.pass(Duration::seconds(60));
  EXPECT_EQ(f.move(v1::JOB_CHECKPOINTING, "step 100"), "OK");
  f.run_is(v1::RUNNING, 1, 5);
  EXPECT_EQ(f.state(), "CHECKPOINTING") << "the run has nothing to say to that";
  EXPECT_EQ(f.move(v1::JOB_RUNNING), "OK");
  f.run_is(v1::FORMING, 1, 0, 0, "node a was lost", "a");
  f.restart();
  f.run_is(v1::RUNNING, 2, 9, 3);
  EXPECT_EQ(f.state(), "DEGRADED");
  f.run_is(v1::CLOSED, 2, 0, 0, "all workers are done", "", true);
  EXPECT_EQ(f.history(), "QUEUED FORMING RUNNING CHECKPOINTING(step 100) RUNNING RESTARTING(node a was lost) DEGRADED SUCCEEDED(all workers are done)");
  const v1::Job job = f.job();
  EXPECT_EQ(job.events(), 8u);
  EXPECT_EQ(job.data(), R"({"owner":"me"})");
  EXPECT_EQ(job.ended_us(), f.now.us);
  EXPECT_EQ(job.round(), 2u);
}

/// Whoever wrote it may have died, or hang.
TEST(Job, ACheckpointIsOverWhenItsTimeIs) {
  JobFixture f;
  f.run_is(v1::RUNNING, 1, 5);
  EXPECT_EQ(f.move(v1::JOB_CHECKPOINTING, "step 100", 60'000), "OK");
  f.pass(Duration::seconds(59));
  EXPECT_EQ(f.state(), "CHECKPOINTING");
  f.pass(Duration::seconds(1));
  EXPECT_EQ(f.state(), "RUNNING");
  EXPECT_EQ(f.job().cause(), "the checkpoint took longer than was said");
  EXPECT_EQ(f.move(v1::JOB_CHECKPOINTING), "OK");
  f.pass(Duration::seconds(3600));
  EXPECT_EQ(f.state(), "CHECKPOINTING") << "without a time it ends when somebody says so";
  EXPECT_EQ(f.move(v1::JOB_RUNNING), "OK");
  EXPECT_THAT(f.move(v1::JOB_CHECKPOINTING, "", -1), HasSubstr("for_ms: -1; allowed are 0 to 86400000"));
}

TEST(Job, ARunMakesItsJob) {
  JobFixture f;
  f.run_is(v1::FORMING, 0, 0, 0);
  f.run_is(v1::FORMING, 0, 0, 0);
  EXPECT_EQ(f.history(), "FORMING") << "once";
  f.submit("late");
  EXPECT_EQ(f.job().data(), "late");
}

TEST(Job, TheFirstCauseOfAnEndIsTheRootCause) {
  JobFixture f;
  f.run_is(v1::RUNNING, 1, 1);
  f.run_is(v1::CLOSED, 1, 0, 0, "out of memory on b", "b");
  f.run_is(v1::CLOSED, 1, 0, 0, "connection reset by b", "c");
  EXPECT_EQ(f.job().cause(), "out of memory on b");
  EXPECT_EQ(f.job().culprit(), "b");
  EXPECT_EQ(f.state(), "FAILED");
}

TEST(Job, WhatIsCancelledStaysSoThoughItsRunIsClosed) {
  JobFixture f;
  f.run_is(v1::RUNNING, 1, 1);
  EXPECT_EQ(f.move(v1::JOB_CANCELLED, "no more money"), "OK");
  EXPECT_EQ(f.move(v1::JOB_CANCELLED), "OK") << "asked again";
  f.run_is(v1::CLOSED, 1, 0, 0, "closed by cancel");
  EXPECT_EQ(f.history(), "RUNNING CANCELLED(no more money)");
  EXPECT_THAT(f.move(v1::JOB_RUNNING), HasSubstr("is CANCELLED and can't become RUNNING"));
}

TEST(Job, ARunThatIsReopenedBringsItsJobBack) {
  JobFixture f;
  f.run_is(v1::RUNNING, 1, 1);
  f.run_is(v1::CLOSED, 1, 0, 0, "failed");
  EXPECT_NE(f.job().forgotten_us(), 0);
  f.run_is(v1::FORMING, 1, 0, 0);
  f.run_is(v1::FORMING, 1, 0, 0);
  f.run_is(v1::RUNNING, 2, 2);
  EXPECT_EQ(f.history(), "RUNNING FAILED(failed) FORMING RUNNING");
  EXPECT_EQ(f.job().forgotten_us(), 0);
  EXPECT_EQ(f.job().ended_us(), 0);
}

TEST(Job, OnlyWhatFitsCanBeAskedFor) {
  JobFixture f;
  f.submit();
  EXPECT_THAT(f.move(v1::JOB_CHECKPOINTING), HasSubstr("is QUEUED and can't become CHECKPOINTING: only what runs"));
  EXPECT_THAT(f.move(v1::JOB_SUCCEEDED), HasSubstr("the others follow the run"));
  EXPECT_EQ(f.history(), "QUEUED");
  f.move(v1::JOB_CANCELLED);
  v1::SubmitRequest again;
  again.set_job("job");
  EXPECT_THAT(JobFixture::error(f.apply(Kind::kSubmit, again)), HasSubstr("AlreadyExists: job 'job' has ended (CANCELLED)"));
}

TEST(Job, WhoWaitsIsToldOfEveryChangeOrOfTheEnd) {
  JobFixture f;
  v1::WaitJobRequest next;
  next.set_job("job");
  EXPECT_EQ(JobFixture::error(f.ask(Kind::kWaitJob, next)), "wait: job 'job', which does not exist yet");
  f.submit();
  next.set_seen(1);
  const Answer waits = f.ask(Kind::kWaitJob, next);
  EXPECT_EQ(JobFixture::error(waits), "wait: job 'job', which is QUEUED");
  v1::WaitJobRequest end = next;
  end.set_ended(true);
  f.run_is(v1::RUNNING, 1, 1);
  EXPECT_THAT(f.touched, Contains(waits.keys.front()));
  EXPECT_EQ(JobFixture::response<v1::JobResponse>(f.ask(Kind::kWaitJob, next)).job().state(), v1::JOB_RUNNING);
  EXPECT_EQ(JobFixture::error(f.ask(Kind::kWaitJob, end)), "wait: job 'job', which is RUNNING");
  f.run_is(v1::CLOSED, 1, 0, 0, "boom", "n1");
  const v1::Job ended = JobFixture::response<v1::JobResponse>(f.ask(Kind::kWaitJob, end)).job();
  EXPECT_EQ(ended.cause(), "boom");
}

TEST(Job, HistoryComesInParts) {
  JobFixture f;
  for (uint64_t i = 1; i <= 5; ++i) {
    f.run_is(v1::RUNNING, i, i);
    f.run_is(v1::FORMING, i, 0, 0, "again");
  }
  v1::HistoryRequest request;
  request.set_job("job");
  request.set_limit(4);
  std::vector<uint64_t> numbers;
  for (bool more = true; more;) {
    const auto part = JobFixture::response<v1::HistoryResponse>(f.ask(Kind::kJobHistory, request));
    for (const v1::JobEvent& event : part.events()) numbers.push_back(event.number());
    more = part.more();
    request.set_after(numbers.back());
  }
  EXPECT_THAT(numbers, testing::ElementsAre(1, 2, 3, 4, 5, 6, 7, 8, 9, 10));
}

TEST(JobParams, AreVersionedAndComparedAndWatched) {
  JobFixture f;
  f.submit();
  EXPECT_THAT(JobFixture::error(f.get_param("lr")), HasSubstr("NotFound"));
  const Answer first = f.get_param("lr", 0);
  EXPECT_EQ(JobFixture::error(first), "wait: parameter 'lr' of job 'job'");
  EXPECT_EQ(JobFixture::response<v1::ParamResponse>(f.set_param("lr", "0.1", 0)).param().version(), 1u);
  EXPECT_THAT(f.touched, Contains(first.keys.front()));
  EXPECT_THAT(JobFixture::error(f.set_param("lr", "0.2", 0)), HasSubstr("Aborted: parameter 'lr' of job 'job' has version 1, not missing"));
  EXPECT_THAT(JobFixture::error(f.set_param("lr", "0.2", 7)), HasSubstr("has version 1, not version 7"));
  f.restart();
  EXPECT_EQ(JobFixture::response<v1::ParamResponse>(f.set_param("lr", "0.2", 1)).param().version(), 2u);
  EXPECT_EQ(JobFixture::response<v1::ParamResponse>(f.get_param("lr", 1)).param().value(), "0.2");
  EXPECT_EQ(JobFixture::response<v1::ParamResponse>(f.set_param("lr", "", {}, true)).param().version(), 3u);
  EXPECT_TRUE(JobFixture::response<v1::ParamResponse>(f.get_param("lr", 2)).param().erased()) << "whoever watches is told";
  EXPECT_THAT(JobFixture::error(f.get_param("lr")), HasSubstr("NotFound"));
  EXPECT_THAT(JobFixture::error(f.set_param("lr", "", {}, true)), HasSubstr("NotFound"));
  EXPECT_EQ(JobFixture::response<v1::ParamResponse>(f.set_param("lr", "1", 0)).param().version(), 4u) << "no version twice";
  f.set_param("bs", "32");
  v1::ListParamsRequest all;
  all.set_job("job");
  EXPECT_EQ(JobFixture::response<v1::ListParamsResponse>(f.ask(Kind::kListParams, all)).params_size(), 2);
}

TEST(JobWorkers, AReportThatComesAgainChangesNothing) {
  for (const ClusterVersion version : {ClusterVersion::k1, ClusterVersion::k2}) {
    JobFixture f;
    f.version = version;
    f.run_is(v1::RUNNING, 1, 7);
    const auto report = [&](uint64_t reporter, uint64_t number, int64_t step) {
      v1::ReportRequest request;
      request.set_job("job");
      request.set_attempt(7);
      request.set_reporter(reporter);
      request.set_number(number);
      request.mutable_worker()->set_step(step);
      f.now.us += 1'000'000;
      EXPECT_TRUE(f.apply(Kind::kReport, request).status.is_ok());
    };
    const auto worker = [&] {
      v1::WorkersRequest request;
      request.set_job("job");
      return JobFixture::response<v1::WorkersResponse>(f.ask(Kind::kWorkers, request)).workers(0);
    };
    report(5, 1, 100);
    report(5, 2, 101);
    const v1::Worker newest = worker();
    report(5, 1, 100);
    report(5, 2, 101);
    f.restart();
    report(5, 2, 101);
    if (version == ClusterVersion::k1) {
      EXPECT_EQ(newest.number(), 0u) << "release 0.1.0 has no such field";
      continue;
    }
    EXPECT_EQ(worker().SerializeAsString(), newest.SerializeAsString());
    report(5, 3, 90);
    EXPECT_EQ(worker().step(), 90) << "a newer one may go back";
    report(6, 1, 95);
    EXPECT_EQ(worker().step(), 95) << "another process";
    report(0, 0, 96);
    EXPECT_EQ(worker().step(), 96) << "one without a number always counts";
  }
}

TEST(JobWorkers, ReportAndAreFenced) {
  JobFixture f;
  f.run_is(v1::RUNNING, 1, 7);
  v1::ReportRequest report;
  report.set_job("job");
  report.set_attempt(7);
  for (uint32_t rank = 0; rank < 5; ++rank) {
    report.mutable_worker()->set_rank(rank);
    report.mutable_worker()->set_step(100 + rank * 10);
    EXPECT_TRUE(f.apply(Kind::kReport, report).status.is_ok());
  }
  f.restart();
  f.run_is(v1::FORMING, 1, 0, 0, "lost");
  EXPECT_THAT(JobFixture::error(f.apply(Kind::kReport, report)), HasSubstr("attempt 7 of job 'job' is over, or has never begun"));
  f.run_is(v1::RUNNING, 2, 8);
  EXPECT_THAT(JobFixture::error(f.apply(Kind::kReport, report)), HasSubstr("attempt 7 of job 'job' is over: attempt 8 is under way"));
  report.set_attempt(8);
  report.mutable_worker()->set_rank(1);
  report.mutable_worker()->set_step(90);
  EXPECT_TRUE(f.apply(Kind::kReport, report).status.is_ok());
  v1::WorkersRequest request;
  request.set_job("job");
  const auto workers = JobFixture::response<v1::WorkersResponse>(f.ask(Kind::kWorkers, request));
  EXPECT_EQ(workers.workers_size(), 5) << "what the old ones said last is still to be seen";
  EXPECT_EQ(workers.median_step(), 90) << "but only the new ones count";
}

TEST(JobBarriers, AllGoWhenTheLastComes) {
  JobFixture f;
  f.submit();
  const Answer first = f.barrier("a", 3);
  EXPECT_EQ(JobFixture::error(first), "wait: barrier 'b': 1 of 3 have come");
  f.barrier("a", 3);
  EXPECT_EQ(JobFixture::error(f.barrier("b", 3)), "wait: barrier 'b': 2 of 3 have come") << "who asks again counts once";
  EXPECT_TRUE(f.touched.empty()) << "there is nothing to tell yet";
  f.restart();
  EXPECT_EQ(JobFixture::response<v1::BarrierResponse>(f.barrier("c", 3)).arrived(), 3u);
  EXPECT_THAT(f.touched, Contains(first.keys.front()));
  EXPECT_EQ(JobFixture::response<v1::BarrierResponse>(f.ask(Kind::kBarrier, JobFixture::barrier_request("a", 3))).arrived(), 3u);
  EXPECT_THAT(JobFixture::error(f.barrier("d", 3)), HasSubstr("FailedPrecondition: barrier 'b' is complete"));
}

TEST(JobBarriers, AreGivenUpForAllAtTheFirstDeadline) {
  JobFixture f;
  f.submit();
  f.barrier("a", 3, 10'000);
  f.barrier("b", 3, 2'000);
  EXPECT_EQ(f.book->next_deadline(), f.now + Duration::seconds(2));
  f.restart();
  f.pass(Duration::seconds(2));
  EXPECT_EQ(f.touched.size(), 1u);
  EXPECT_THAT(JobFixture::error(f.ask(Kind::kBarrier, JobFixture::barrier_request("a", 3))), HasSubstr("DeadlineExceeded: barrier 'b' was given up: 2 of 3 had come in time"));
  EXPECT_THAT(JobFixture::error(f.barrier("c", 3)), HasSubstr("DeadlineExceeded"));
  f.restart();
  EXPECT_THAT(JobFixture::error(f.barrier("c", 3)), HasSubstr("DeadlineExceeded"));
  EXPECT_FALSE(f.book->next_deadline());
}

TEST(JobBarriers, AreOfOneSizeAndOneAttempt) {
  JobFixture f;
  f.run_is(v1::RUNNING, 1, 7);
  f.barrier("a", 3, 60'000, 7);
  EXPECT_THAT(JobFixture::error(f.barrier("b", 4, 0, 7)), HasSubstr("InvalidArgument: size: 4; the others at barrier 'b' said 3"));
  EXPECT_THAT(JobFixture::error(f.barrier("b", 3, 0, 6)), HasSubstr("attempt 6 of job 'job' is over: attempt 7 is under way"));
  f.run_is(v1::FORMING, 1, 0, 0, "lost");
  EXPECT_FALSE(f.touched.empty());
  EXPECT_THAT(JobFixture::error(f.ask(Kind::kBarrier, JobFixture::barrier_request("a", 3, 0, 7))), HasSubstr("attempt 7 of job 'job' is over"));
  f.run_is(v1::RUNNING, 2, 8);
  EXPECT_EQ(JobFixture::error(f.barrier("a", 2, 0, 8)), "wait: barrier 'b': 1 of 2 have come") << "its name is free again";
  f.restart();
}

TEST(JobBook, ForgetsWhatHasEndedLongAgoAndTheOldestOfTooMany) {
  JobFixture f({.jobs_max = 3, .ended_max = 2});
  f.submit("", 5000);
  f.set_param("p", "v");
  f.barrier("a", 2, 1000);
  f.move(v1::JOB_CANCELLED);
  f.pass(Duration::millis(4999));
  f.restart();
  EXPECT_EQ(f.state(), "CANCELLED");
  f.pass(Duration::millis(1));
  f.restart();
  EXPECT_EQ(f.book->size(), 0u);
  EXPECT_EQ(f.rows(), 0u);
  v1::ShowRequest show;
  show.set_job("job");
  EXPECT_THAT(JobFixture::error(f.ask(Kind::kShowJob, show)), HasSubstr("NotFound: there is no job 'job'"));

  for (const std::string id : {"1", "2", "3", "4"}) {
    v1::SubmitRequest submit;
    submit.set_job(id);
    EXPECT_EQ(f.apply(Kind::kSubmit, submit).status.is_ok(), id != "4") << "at most three at a time";
  }
  for (const std::string id : {"2", "1", "3"}) {
    v1::MoveRequest move;
    move.set_job(id);
    move.set_to(v1::JOB_CANCELLED);
    f.pass(Duration::seconds(1));
    EXPECT_TRUE(f.apply(Kind::kMoveJob, move).status.is_ok());
  }
  f.restart();
  v1::ListJobsRequest all;
  const auto jobs = JobFixture::response<v1::ListJobsResponse>(f.ask(Kind::kListJobs, all));
  ASSERT_EQ(jobs.jobs_size(), 2);
  EXPECT_EQ(jobs.jobs(0).id(), "1");
  EXPECT_EQ(jobs.jobs(1).id(), "3");
  all.set_running(true);
  EXPECT_EQ(JobFixture::response<v1::ListJobsResponse>(f.ask(Kind::kListJobs, all)).jobs_size(), 0);
}

TEST(JobBook, BadRequestsNameTheField) {
  JobFixture f;
  f.submit();
  const auto error = [&](Kind kind, const auto& request) { return JobFixture::error(f.apply(kind, request)); };
  v1::SubmitRequest submit;
  EXPECT_THAT(error(Kind::kSubmit, submit), HasSubstr("job: has 0 bytes; allowed are 1 to 256"));
  submit.set_job(std::string("a\0b", 3));
  EXPECT_THAT(error(Kind::kSubmit, submit), HasSubstr("none of them zero"));
  submit.set_job("x");
  submit.set_keep_ms(-1);
  EXPECT_THAT(error(Kind::kSubmit, submit), HasSubstr("keep_ms: -1"));
  EXPECT_THAT(JobFixture::error(f.barrier("a", 0)), HasSubstr("size: 0"));
  EXPECT_THAT(JobFixture::error(f.barrier("", 1)), HasSubstr("party: has 0 bytes"));
  EXPECT_THAT(JobFixture::error(f.set_param("p", std::string((1 << 20) + 1, 'x'))), HasSubstr("value: has 1048577 bytes"));
  v1::ReportRequest report;
  report.set_job("job");
  report.mutable_worker()->set_rank(1 << 20);
  EXPECT_THAT(error(Kind::kReport, report), HasSubstr("worker.rank: 1048576"));
  EXPECT_EQ(f.book->apply(Kind::kMoveJob, "\xff", {}, f.touched).status.code(), Code::kInvalidArgument);
  EXPECT_EQ(f.book->apply(static_cast<Kind>(399), "", {}, f.touched).status.code(), Code::kInvalidArgument);
}

}  // namespace
}  // namespace rallypoint::rendezvous
