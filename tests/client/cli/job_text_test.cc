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
JobPage running(uint32_t nodes) {
  JobPage page;
  page.detail.mutable_time()->set_wall_us(kNow);
  page.detail.mutable_config()->set_restart_budget(100);
  v1::JobSummary& job = *page.detail.mutable_summary();
  job.set_id("train");
  job.set_state(v1::JOB_RUNNING);
  job.set_status("running");
  job.set_round(3);
  job.set_attempt(12);
  job.set_since_wall_us(kNow - 5'000'000);
  job.set_nodes(nodes);
  job.set_min_nodes(nodes);
  job.set_max_nodes(nodes);
  job.set_world_size(2 * nodes);
  job.mutable_steps()->set_workers(2 * nodes);
  job.mutable_steps()->set_lowest(100);
  job.mutable_steps()->set_median(100);
  job.mutable_steps()->set_age_us(1'000'000);
  for (uint32_t i = 0; i < nodes; ++i) {
    v1::JobNode& node = page.nodes.emplace_back();
    node.set_name("node-" + std::to_string(i));
    node.set_state(v1::SEATED);
    node.set_condition(v1::JobNode::RUNNING);
    node.set_group_rank(i);
    node.set_first_rank(2 * i);
    node.set_workers(2);
    node.set_reporting(2);
    node.set_step(100);
    node.set_step_age_us(1'000'000);
  }
  page.node_count = nodes;
  return page;
}

std::string list_of(const JobPage& page) {
  v1::JobSummariesResponse jobs;
  *jobs.mutable_time() = page.detail.time();
  *jobs.add_jobs() = page.detail.summary();
  return job_list(jobs);
}

TEST(CliJobText, AHealthyJobShowsItsNodesByRank) {
  EXPECT_EQ(job_page(running(2), 0, 0),
            "train  running  for 5.0 s  round 3\n"
            "nodes: 2 of 2; world size 4\n"
            "steps: at step 100; the last one 1.0 s ago\n"
            "\n"
            "NODE    STATE   RANK  WORKERS  STEP  LAG  SILENT\n"
            "node-0  seated  0     0-1      100   0    1.0 s\n"
            "node-1  seated  1     2-3      100   0    1.0 s\n");
}

TEST(CliJobText, AJobWithoutAgentsIsNotShownAsRestarting) {
  JobPage page = running(0);
  page.detail.mutable_summary()->set_state(v1::JOB_RESTARTING);
  EXPECT_THAT(job_page(page, 0, 0), HasSubstr("train  restarting"));
  page.detail.mutable_summary()->set_trouble(v1::JobSummary::NO_AGENTS);
  EXPECT_THAT(job_page(page, 0, 0), HasSubstr("train  stopped"));
  EXPECT_THAT(list_of(page), HasSubstr("stopped"));
}

TEST(CliJobText, ATroubleOfALaterReleaseIsShownInTheServersWords) {
  JobPage page = running(1);
  v1::JobSummary& job = *page.detail.mutable_summary();
  job.set_trouble(static_cast<v1::JobSummary::Trouble>(99));
  job.set_status("hot");
  job.set_why("a GPU is throttled");
  EXPECT_THAT(job_page(page, 0, 0), AllOf(HasSubstr("status: hot\n"), HasSubstr("note: a GPU is throttled\n")));
  EXPECT_THAT(list_of(page), HasSubstr("hot     a GPU is throttled\n"));
}

TEST(CliJobText, OneVerdictIsLeftAlsoIfTheServerHasCutItsQuotes) {
  const std::string start = "rank 1 on node node-0, at /home/user/project/train", verdict = start + ".py:20 in main: 1 rank waits";
  for (const std::string& quote : {verdict, start + "...", start + ".py..."}) {
    JobPage page = running(1);
    page.detail.mutable_diagnosis()->set_round(3);
    page.detail.mutable_diagnosis()->mutable_verdict()->set_text(verdict);
    page.detail.set_verdict("train has stalled: no progress; " + quote + (quote == verdict ? "." : "") + " Its goodput is unknown.");
    page.detail.mutable_summary()->set_status("stalled");
    page.detail.mutable_summary()->set_why("no progress; " + quote);
    page.detail.mutable_summary()->set_restarts(1);
    page.detail.mutable_last_restart()->set_cause("rank 1 hangs: " + quote + "; then it failed");
    page.nodes[0].set_note(quote + "; 1 failure");
    const std::string text = job_page(with_one_verdict(page), 0, 0);
    EXPECT_EQ(text.find(start), text.rfind(start)) << text;
    EXPECT_THAT(text, AllOf(HasSubstr("\ntrain has stalled: no progress. Its goodput is unknown.\n"), HasSubstr("\nstalled: no progress\n"),
                            HasSubstr("hangs: see the verdict below; then it failed\n"), HasSubstr("  see the verdict below; 1 failure\n"),
                            HasSubstr("\nverdict on the hang in round 3: " + verdict)));

    page.nodes[0].set_note(start + ".py:99 in save: another verdict...");
    EXPECT_EQ(with_one_verdict(page).nodes[0].note(), page.nodes[0].note());
  }
}

TEST(CliJobText, APageSaysHowManyNodesItLeavesOut) {
  JobPage job = running(12);
  job.node_count = 3000;
  const std::string page = job_page(job, 12, 100);
  EXPECT_EQ(std::count(page.begin(), page.end(), '\n'), 12);
  EXPECT_THAT(page, AllOf(HasSubstr("node-5"), Not(HasSubstr("node-6")), HasSubstr("and 2994 more nodes")));
}

TEST(CliJobText, TheListAndThePageGiveTheSameReason) {
  JobPage page = running(2);
  v1::JobSummary& job = *page.detail.mutable_summary();
  job.set_status("stalled");
  job.set_why("no worker has made a step for 42 s");
  for (const std::string& text : {job_page(page, 0, 0), list_of(page)}) EXPECT_THAT(text, HasSubstr("stalled: no worker has made a step for 42 s\n"));
  job.set_status("waiting");
  job.set_attempt(0);
  job.set_why("needs 2 more nodes");
  EXPECT_THAT(job_page(page, 0, 0), HasSubstr("waits: needs 2 more nodes\n"));
  EXPECT_THAT(list_of(page), HasSubstr("needs 2 more nodes\n"));
}

TEST(CliJobText, OnlyAWideListHasMoreColumns) {
  v1::JobSummariesResponse jobs;
  *jobs.add_jobs() = running(2).detail.summary();
  EXPECT_THAT(job_list(jobs), testing::StartsWith("JOB    STATE    ROUND  ATTEMPT  CHANGED    STATUS   CAUSE\n"));
  EXPECT_THAT(job_list(jobs, 0, JobColumns::kWide), HasSubstr("NODES  STEP  RESTARTS  GOODPUT  STATUS   CAUSE\n"));
}

TEST(CliJobText, LostTimeIsSplitOrLabelledAsGaps) {
  JobPage page = running(2);
  v1::JobSummary& job = *page.detail.mutable_summary();
  job.set_goodput(0.999);
  job.set_elapsed_us(3'000'000'000);
  job.mutable_lost()->set_rendezvous_us(1'000'000);
  job.mutable_lost()->set_repeated_us(2'000'000);
  job.mutable_lost()->set_total_us(3'000'000);
  EXPECT_THAT(job_page(page, 0, 0), HasSubstr("goodput: 99 % of 50 min; lost 3.0 s (detection 0.0 s, rendezvous 1.0 s, start-up 0.0 s, repeated steps 2.0 s)\n"));
  job.mutable_lost()->set_gaps_only(true);
  EXPECT_THAT(job_page(page, 0, 0), AllOf(HasSubstr("goodput: unknown; lost at least 3.0 s between rounds"), HasSubstr("job.report(")));
  job.set_goodput(0.5);
  job.mutable_steps()->set_is_counted(true);
  EXPECT_THAT(job_page(page, 0, 0), HasSubstr("goodput: at most 50 % of 50 min; lost at least 3.0 s between rounds\n"));
}

TEST(CliJobText, GoodputIsAsCertainAsTheServerSays) {
  JobPage page = running(2);
  v1::JobSummary& job = *page.detail.mutable_summary();
  job.set_goodput(0.9);
  job.mutable_lost()->set_paused_us(47'000'000);
  job.mutable_lost()->set_total_us(47'000'000);
  job.mutable_lost()->set_repeated_unknown(true);
  const auto list_with = [&](v1::JobSummary::Certainty certainty) {
    job.set_goodput_certainty(certainty);
    v1::JobSummariesResponse jobs;
    *jobs.add_jobs() = job;
    return job_list(jobs, 0, JobColumns::kWide);
  };
  EXPECT_THAT(list_with(v1::JobSummary::MEASURED), HasSubstr("  90 %  "));
  EXPECT_THAT(list_with(v1::JobSummary::AT_MOST), HasSubstr("  <=90 %  "));
  EXPECT_THAT(list_with(v1::JobSummary::UNKNOWN), AllOf(HasSubstr("  unknown  "), Not(HasSubstr("%"))));
  EXPECT_THAT(job_page(page, 0, 0), AllOf(HasSubstr("lost at least 47.0 s"), HasSubstr("repeated steps unknown, pauses 47.0 s)\n")));
}

TEST(CliJobText, ACostThatIsALowerBoundLooksLikeOne) {
  v1::JobRoundsResponse rounds;
  v1::RoundRecord& round = *rounds.add_rounds();
  round.set_paused_us(47'000'000);
  round.mutable_cost()->set_total_us(600'000);
  EXPECT_THAT(rounds_text(rounds, 0), AllOf(HasSubstr("COST   PAUSED"), HasSubstr("  0.6 s  47.0 s")));
  round.mutable_cost()->set_repeated_unknown(true);
  EXPECT_THAT(rounds_text(rounds, 0), HasSubstr("  >=0.6 s  "));
  v1::BlamedNodesResponse nodes;
  nodes.add_nodes()->set_cost_is_lower_bound(true);
  EXPECT_THAT(blamed_nodes_text(nodes, 0), HasSubstr("  >=0.0 s"));
}

TEST(CliJobText, CountedStepsHaveNoLag) {
  JobPage page = running(2);
  page.detail.mutable_summary()->mutable_steps()->set_is_counted(true);
  page.detail.mutable_summary()->mutable_steps()->set_workers(2);
  EXPECT_THAT(job_page(page, 0, 0), AllOf(HasSubstr("at step 100 of the optimizer;"), HasSubstr("STEP  SILENT")));
}

TEST(CliJobText, TheRestartBudgetIsShownFromItsHalfOn) {
  JobPage page = running(2);
  page.detail.set_failures(7);
  EXPECT_THAT(job_page(page, 0, 0), Not(HasSubstr("budget")));
  page.detail.set_failures(50);
  EXPECT_THAT(job_page(page, 0, 0), HasSubstr("restart_budget: 50 of 100 used"));
}

TEST(CliJobText, OnlyLossesMakeAColumnLost) {
  v1::BlamedNodesResponse nodes;
  nodes.add_nodes()->set_blamed(3);
  EXPECT_THAT(blamed_nodes_text(nodes, 0), Not(HasSubstr("LOST")));
  nodes.mutable_nodes(0)->set_lost(2);
  EXPECT_THAT(blamed_nodes_text(nodes, 0), AllOf(HasSubstr("COST   LOST"), HasSubstr("0.0 s  2")));
}

TEST(CliJobText, NoLineIsWiderThanTheScreen) {
  JobPage job = running(3);
  job.detail.mutable_summary()->set_why(std::string(300, 'x') + "é");
  const std::string page = job_page(job, 20, 40);
  size_t from = 0;
  while (from < page.size()) {
    const size_t end = page.find('\n', from);
    EXPECT_LE(end - from, 40u);
    from = end + 1;
  }
}

TEST(CliJobText, WhatClientsSentCannotDrawOnTheTerminal) {
  JobPage page = running(2);
  page.detail.mutable_summary()->set_why("\033[2J");
  page.nodes[0].set_name("\033[2J");
  v1::BlamedNodesResponse nodes;
  nodes.set_verdict("\033[2J");
  nodes.add_nodes()->add_topology("\033[2J");
  for (const std::string& text : {job_page(page, 0, 0), list_of(page), blamed_nodes_text(nodes, 0)})
    EXPECT_THAT(text, AllOf(Not(HasSubstr("\033")), HasSubstr("\\x1b[2J")));
}

TEST(CliJobText, AnEventIsOneLine) {
  v1::JobEvent event;
  event.set_to(v1::JOB_RESTARTING);
  event.set_cause("exit code 9");
  event.set_culprit("node-1");
  event.set_round(3);
  event.set_attempt(12);
  event.set_wall_us(kNow);
  EXPECT_EQ(event_line(event), "2027-01-15 08:00:00Z  restarting     round 3  exit code 9 (node-1)");
}

TEST(JobPage, ASmallTerminalShowsTheWorstNodeAndItsProblem) {
  JobPage job = running(100);
  job.nodes[0].set_name("node-70");
  job.nodes[0].set_note("not healthy");
  const std::string page = job_page(job, 5, 40);
  EXPECT_EQ(std::count(page.begin(), page.end(), '\n'), 5);
  EXPECT_THAT(page, AllOf(HasSubstr("running"), HasSubstr("node-70"), HasSubstr("not healthy"), HasSubstr("99 more")));
}

}  // namespace
}  // namespace rallypoint::client::cli
