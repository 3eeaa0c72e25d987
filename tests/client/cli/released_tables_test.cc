// Pins what the job commands print. Each file in testdata/ is the output of that release's job_text.cc for
// these answers. Scripts read it, so never change its lines: new facts go into JSON, or behind a new option.
// tests/process/cli/test_released_tables.py pins the columns of the other tables.
#include <google/protobuf/text_format.h>
#include <gtest/gtest.h>

#include <fstream>
#include <sstream>

#include "client/cli/job_text.h"

namespace rallypoint::client::cli {
namespace {

constexpr const char* kPinnedJobs = R"(
  time { wall_us: 100000000 }
  jobs { id: 'healthy' state: JOB_RUNNING status: 'running' round: 1 attempt: 11 since_wall_us: 40000000
         nodes: 2 min_nodes: 2 max_nodes: 2 world_size: 4 goodput: 1 goodput_certainty: MEASURED
         steps { workers: 4 lowest: 90 median: 90 age_us: 500000 per_second: 1.5 } }
  jobs { id: 'queued' state: JOB_QUEUED status: 'queued' why: 'nobody has joined yet' since_wall_us: 90000000 }
  jobs { id: 'waiting' state: JOB_FORMING trouble: WAITING status: 'waiting' why: 'needs 1 more node'
         since_wall_us: 95000000 nodes: 1 min_nodes: 2 max_nodes: 4 }
  jobs { id: 'stalled' state: JOB_DEGRADED trouble: STALLED status: 'stalled' round: 3 attempt: 12 culprit: 'b'
         why: 'b (rank 2) has made no step for 40 s' since_wall_us: 30000000 restarts: 2
         nodes: 2 min_nodes: 2 max_nodes: 4 world_size: 4
         steps { workers: 3 lowest: 70 median: 90 age_us: 40000000 }
         lost { detection_us: 1000000 rendezvous_us: 2000000 startup_us: 3000000 repeated_us: 4000000
                paused_us: 5000000 total_us: 15000000 repeated_unknown: true }
         elapsed_us: 60000000 goodput: 0.75 goodput_certainty: AT_MOST }
  jobs { id: 'crashing' state: JOB_RUNNING trouble: CRASH_LOOP status: 'failing' round: 4 attempt: 13
         why: '3 rounds have failed in 30 s without a step; the last cause: KeyError: "lr" is missing in '
              'the configuration of the optimizer'
         since_wall_us: 99000000 restarts: 3 nodes: 2 min_nodes: 2 max_nodes: 2 world_size: 4
         lost { total_us: 3000000 gaps_only: true } elapsed_us: 30000000 goodput: 0.9 goodput_certainty: UNKNOWN }
  jobs { id: 'paused' state: JOB_RUNNING status: 'paused' why: 'no step for 20 s' round: 1 attempt: 14
         since_wall_us: 40000000 nodes: 2 min_nodes: 2 max_nodes: 2 world_size: 4
         steps { workers: 4 lowest: 90 median: 90 age_us: 20000000 is_counted: true } }
  jobs { id: 'stopped' state: JOB_RESTARTING trouble: NO_AGENTS status: 'stopped' why: 'no agent is left'
         round: 1 since_wall_us: 80000000 min_nodes: 2 max_nodes: 2 }
  jobs { id: 'failed' state: JOB_FAILED trouble: JUST_FAILED status: 'failed' why: 'out of memory' culprit: 'b'
         round: 3 restarts: 2 since_wall_us: 70000000 nodes: 2 min_nodes: 2 max_nodes: 2
         steps { workers: 4 lowest: 90 median: 90 age_us: 31000000 } })";

constexpr const char* kPinnedNodes = R"(
  nodes { name: 'b' state: SEATED group_rank: 1 first_rank: 2 workers: 2 reporting: 1 step: 70 lag: 20
          step_age_us: 40000000 note: 'is in "load"' }
  nodes { name: 'a' state: SEATED workers: 2 reporting: 2 step: 90 step_age_us: 500000 })";

constexpr const char* kPinnedEvents = R"(
  events { to: JOB_QUEUED wall_us: 1000000 }
  events { to: JOB_RUNNING wall_us: 2000000 round: 1 attempt: 11 }
  events { to: JOB_RESTARTING wall_us: 3000000 round: 1 cause: 'KeyError: "lr"' culprit: 'b' }
  events { to: JOB_FAILED wall_us: 4000000 round: 1 cause: 'no agent came back' })";

constexpr const char* kPinnedRounds = R"(
  time { cluster_us: 100000000 }
  rounds { round: 2 nodes: 2 began_wall_us: 50000000 began_us: 50000000 ended_us: 90000000 cause: 'KeyError: "lr"'
           culprit: 'c' changes { nodes_in: 'c' in_count: 1 nodes_out: 'b' out_count: 1 }
           cost { total_us: 10000000 repeated_unknown: true } }
  rounds { round: 1 nodes: 2 began_wall_us: 1000000 began_us: 1000000 ended_us: 45000000 is_final: true
           cause: 'node b was lost' first_report_us: 2000000 first_step: 1 last_step: 90 paused_us: 12000000
           cost { total_us: 8000000 } })";

constexpr const char* kPinnedBlamedNodes = R"(
  verdict: 'b broke 2 rounds of 1 job.'
  nodes { name: 'b' topology: ['rack1', 'b'] blamed: 2 lost: 1 rounds: 5 jobs: 1 cost_us: 8000000
          last { cause: 'node b was lost' } }
  nodes { name: 'c' now_in: 'stalled' blamed: 1 departures: 1 rounds: 2 jobs: 1 cost_us: 10000000
          cost_is_lower_bound: true last { cause: 'KeyError: "lr"' } })";

constexpr const char* kPinnedIncidents = R"(
  verdict: 'b broke 2 rounds of 1 job.'
  incidents { job: 'stalled' round: 2 wall_us: 9000000 cause: 'KeyError: "lr"' cost { total_us: 3000000 gaps_only: true } }
  incidents { job: 'stalled' round: 1 wall_us: 4000000 cause: 'node b was lost' cost { total_us: 5000000 } })";

template <class Message>
Message pinned_answer(const char* text) {
  Message message;
  EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &message));
  return message;
}

JobPage pinned_job_page(const v1::JobSummary& job, const v1::AnswerTime& time) {
  JobPage page;
  *page.detail.mutable_time() = time;
  *page.detail.mutable_summary() = job;
  page.detail.set_verdict("The verdict on " + job.id() + ".");
  if (job.state() != v1::JOB_QUEUED) page.detail.mutable_config()->set_restart_budget(6);
  page.detail.set_failures(job.restarts());
  *page.detail.mutable_last_restart() = pinned_answer<v1::JobRoundsResponse>(kPinnedRounds).rounds(0);
  const auto nodes = pinned_answer<v1::JobNodesResponse>(kPinnedNodes);
  if (job.has_steps()) page.nodes.assign(nodes.nodes().begin(), nodes.nodes().end());
  page.node_count = page.nodes.size();
  return page;
}

std::string print_pinned_answers(Compat compat) {
  const auto jobs = pinned_answer<v1::JobSummariesResponse>(kPinnedJobs);
  std::string out = "$ job list\n" + job_list(jobs, 0, JobColumns::kPlain, compat);
  out += "$ job list --wide\n" + job_list(jobs, 0, JobColumns::kWide, compat);
  out += "$ top\n" + job_list(jobs, 100, JobColumns::kScreen, compat);
  for (const v1::JobSummary& job : jobs.jobs())
    out += "$ job show " + job.id() + '\n' + job_page(pinned_job_page(job, jobs.time()), 0, 0, compat);
  out += "$ job history, job watch\n";
  const auto history = pinned_answer<v1::HistoryResponse>(kPinnedEvents);
  for (const v1::JobEvent& event : history.events()) out += event_line(event, compat) + '\n';
  out += "$ job rounds\n" + rounds_text(pinned_answer<v1::JobRoundsResponse>(kPinnedRounds), 0, compat);
  out += "$ job incidents\n" +
         blamed_nodes_text(pinned_answer<v1::BlamedNodesResponse>(kPinnedBlamedNodes), 0, compat);
  out += "$ job incidents b\n" +
         incidents_text(pinned_answer<v1::IncidentsResponse>(kPinnedIncidents), 0, compat);
  return out;
}

std::string job_tables_of_release(const std::string& release) {
  return (std::ostringstream() << std::ifstream("tests/client/cli/testdata/jobs-" + release + ".txt").rdbuf())
      .str();
}

TEST(ReleasedJobTables, AreThoseOfTheLastReleaseByDefault) {
  EXPECT_EQ(print_pinned_answers(Compat::kNone), job_tables_of_release("0.3.0"));
}

TEST(ReleasedJobTables, AreThoseOfTheReleaseThatCompatNames) {
  EXPECT_EQ(print_pinned_answers(Compat::k0_3), job_tables_of_release("0.3.0"));
  EXPECT_EQ(print_pinned_answers(Compat::k0_2), job_tables_of_release("0.2.0"));
}

}  // namespace
}  // namespace rallypoint::client::cli
