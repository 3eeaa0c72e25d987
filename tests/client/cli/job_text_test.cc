#include "client/cli/job_text.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>

namespace rallypoint::client::cli {
namespace {

using testing::AllOf;
using testing::HasSubstr;
using testing::Not;

constexpr int64_t kNow = 1'800'000'000'000'000;

/// A job on `nodes` nodes of two workers each; everybody is at step 100.
JobView running(int nodes) {
  JobView view;
  view.job.set_id("train");
  view.job.set_state(v1::JOB_RUNNING);
  view.job.set_round(3);
  view.job.set_attempt(12);
  view.job.set_changed_wall_us(kNow - 5'000'000);
  view.run.emplace();
  v1::Run& run = *view.run->mutable_run();
  run.mutable_config()->set_min_nodes(2);
  run.mutable_config()->set_max_nodes(static_cast<uint32_t>(nodes));
  v1::Round& round = *view.run->mutable_newest();
  round.set_number(3);
  round.set_attempt(12);
  round.set_nodes(static_cast<uint32_t>(nodes));
  round.set_world_size(static_cast<uint32_t>(2 * nodes));
  for (int i = 0; i < nodes; ++i) {
    v1::Seat& seat = *round.add_seats();
    seat.mutable_node()->set_name("node-" + std::to_string(i));
    seat.mutable_node()->set_local_world_size(2);
    seat.set_group_rank(static_cast<uint32_t>(i));
    seat.set_first_rank(static_cast<uint32_t>(2 * i));
    v1::Member& member = *view.run->add_members();
    *member.mutable_node() = seat.node();
    member.set_state(v1::SEATED);
    member.set_last_rank(static_cast<uint32_t>(i));
    for (int local = 0; local < 2; ++local) {
      v1::Worker& worker = *view.workers.add_workers();
      worker.set_rank(static_cast<uint32_t>(2 * i + local));
      worker.set_node(seat.node().name());
      worker.set_step(100);
      worker.set_attempt(12);
      worker.set_reported_us(50'000'000);
      worker.set_progressed_us(49'000'000);
    }
  }
  view.workers.set_median_step(100);
  return view;
}

TEST(CliJobText, AHealthyJobShowsItsNodesByRank) {
  EXPECT_EQ(job_page(running(2), kNow, 0, 0),
            "train  running  for 5.0 s  round 3  attempt 12\n"
            "nodes: 2 there, 2 to 2 wanted; 4 ranks on 2 nodes\n"
            "steps: median 100 of 4 workers that report\n"
            "\n"
            "NODE    STATE   RANK  WORKERS  STEP  LAG  SILENT\n"
            "node-0  seated  0     0-1      100   0    0.0 s\n"
            "node-1  seated  1     2-3      100   0    0.0 s\n");
}

TEST(CliJobText, AJobWithoutAgentsIsNotShownAsRestarting) {
  JobView view = running(0);
  view.job.set_state(v1::JOB_RESTARTING);
  EXPECT_THAT(job_page(view, kNow, 0, 0), HasSubstr("train  restarting"));
  view.job.set_no_agents(true);
  EXPECT_THAT(job_page(view, kNow, 0, 0), AllOf(HasSubstr("train  stopped"), HasSubstr("no agent is left: launch the job again")));
  EXPECT_THAT(job_list({view.job}, kNow), HasSubstr("stopped"));
}

TEST(CliJobText, TroubleComesFirstAndIsOnThePageOfThousands) {
  JobView view = running(3000);
  v1::Worker& slow = *view.workers.mutable_workers(2 * 2500);
  slow.set_step(60);
  slow.set_behind(true);
  view.run->mutable_members(1700)->set_state(v1::MEMBER_STATE_UNSPECIFIED);
  view.run->mutable_members(1700)->set_gone_reason("silent for 12 s");
  const std::string page = job_page(view, kNow, 12, 100);
  EXPECT_EQ(std::count(page.begin(), page.end(), '\n'), 12);
  EXPECT_THAT(page, AllOf(HasSubstr("node-1700  gone"), HasSubstr("silent for 12 s"), HasSubstr("node-2500"), HasSubstr("rank 5000 is a straggler"), HasSubstr("60    40"),
                          HasSubstr("more nodes")));
  EXPECT_LT(page.find("node-1700"), page.find("node-2500"));
}

TEST(CliJobText, ReportsOfAnEarlierWorldDoNotCount) {
  JobView view = running(2);
  v1::Worker& old = *view.workers.add_workers();
  old.set_rank(4);  // the world had a third node, and this one was the last
  old.set_node("node-1");
  old.set_step(7);
  old.set_attempt(11);
  EXPECT_EQ(job_page(view, kNow, 0, 0), job_page(running(2), kNow, 0, 0));
}

TEST(CliJobText, WhoIsWaitedForIsSaid) {
  JobView view = running(2);
  view.job.set_state(v1::JOB_FORMING);
  view.run->set_waiting_for("1 node of 2 to 4 there");
  EXPECT_THAT(job_page(view, kNow, 0, 0), HasSubstr("waits: 1 node of 2 to 4 there\n"));
  view.run.reset();
  EXPECT_THAT(job_page(view, kNow, 0, 0), HasSubstr("waits: nobody has joined yet\n"));
}

TEST(CliJobText, NoLineIsWiderThanTheScreen) {
  JobView view = running(3);
  view.job.set_cause(std::string(300, 'x') + "é");
  const std::string page = job_page(view, kNow, 20, 40);
  size_t from = 0;
  while (from < page.size()) {
    const size_t end = page.find('\n', from);
    EXPECT_LE(end - from, 40u);
    from = end + 1;
  }
}

TEST(CliJobText, WhatClientsSentCannotDrawOnTheTerminal) {
  JobView view = running(2);
  view.job.set_cause("\033[2J");
  EXPECT_THAT(job_page(view, kNow, 0, 0), AllOf(Not(HasSubstr("\033")), HasSubstr("\\x1b[2J")));
}

TEST(CliJobText, AnEventIsOneLine) {
  v1::JobEvent event;
  event.set_to(v1::JOB_RESTARTING);
  event.set_cause("exit code 9");
  event.set_culprit("node-1");
  event.set_round(3);
  event.set_attempt(12);
  event.set_wall_us(kNow);
  EXPECT_EQ(event_line(event), "2027-01-15 08:00:00Z  restarting     round 3, attempt 12  exit code 9 (node-1)");
}

TEST(JobPage, ASmallTerminalShowsTheWorstNodeAndItsProblem) {
  JobView view = running(100);
  view.run->mutable_members(70)->set_unhealthy(true);
  const std::string page = job_page(view, kNow, 5, 40);
  EXPECT_EQ(std::count(page.begin(), page.end(), '\n'), 5);
  EXPECT_THAT(page, AllOf(HasSubstr("running"), HasSubstr("node-70"), HasSubstr("not healthy"), HasSubstr("99 more")));
}

}  // namespace
}  // namespace rallypoint::client::cli
