#include "rendezvous/job/job_troubles.h"

#include <algorithm>
#include <functional>

#include "rendezvous/job/job_waits.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

/// A shorter round has no mean to compare the recent rate with.
constexpr int64_t kSlowingAfterUs = 60'000'000;
/// A single evaluation or checkpoint must not look like a slower job.
constexpr int64_t kSlowingPausesMin = 2;

// ---- Detectors

bool waits_for_round(const Job&, const JobFigures& figures) {
  return figures.is_forming;
}

bool waits_for_restart(const Job&, const JobFigures& figures) {
  return figures.is_forming && figures.state == v1::JOB_RESTARTING;
}

bool has_no_agents(const Job& job, const JobFigures& figures) {
  return figures.is_forming && job.run()->is_empty();
}

bool has_stalled(const Job&, const JobFigures& figures) {
  return figures.has_stall;
}

/// A job that has stalled or lost all agents does not loop at present.
bool is_in_crash_loop(const Job& job, const JobFigures& figures) {
  return figures.loop_rounds != 0 && !figures.has_stall && !has_no_agents(job, figures);
}

bool has_straggler(const Job&, const JobFigures& figures) {
  return figures.troubled_rank && !figures.has_stall;
}

bool has_only_slow_windows(const v1::RoundTally& tally) {
  return tally.usual_step_ns() != 0 && tally.window_step_ns_size() >= 2 &&
         std::ranges::min(tally.window_step_ns()) > 2 * tally.usual_step_ns();
}

bool is_slowing(const Job& job, const JobFigures& figures) {
  const bool runs_freely = figures.state == v1::JOB_RUNNING || figures.state == v1::JOB_DEGRADED;
  if (!runs_freely || !figures.has_account) return false;
  const v1::RoundRecord& round = *job.rounds().newest();
  const v1::RoundTally& tally = round.tally();
  const int64_t window_us = round.last_progress_us() - tally.older_us();
  const int64_t length_us = round.last_progress_us() - round.first_report_us();
  const double usual = std::max(length_us >= kSlowingAfterUs ? figures.mean_steps_per_second : 0,
                                tally.window_step_ns_size() >= 2 ? figures.usual_steps_per_second : 0);
  // Workers that stay slow make steps that are as long as a window.
  const bool is_one_pause =
      window_us < kSlowingPausesMin * tally.recent_pause_us() && !has_only_slow_windows(tally);
  return !is_one_pause && !figures.present.is_stalled && !figures.has_lost_count &&
         figures.steps_per_second < usual / 2;
}

bool has_slow_rank(const Job&, const JobFigures& figures) {
  return figures.slow_round != nullptr && figures.slow_round->slow_rank().slows_job() &&
         figures.state != v1::JOB_CHECKPOINTING && !figures.present.is_stalled;
}

bool has_failed_recently(const Job&, const JobFigures& figures) {
  return figures.has_just_failed;
}

// ---- Sentences

std::string worker_text(const v1::Worker& worker) {
  const std::string rank = "rank " + std::to_string(worker.rank());
  return worker.node().empty() ? rank : shortened(worker.node(), 100) + " (" + rank + ")";
}

std::string lag_text(const v1::Worker& worker, const JobFigures& figures) {
  return worker_text(worker) + " is " +
         count_text(static_cast<uint64_t>(lag_of(worker.step(), figures.steps.median)), "step") + " behind";
}

/// The exception says more than the node that raised it first.
std::string why_it_loops(const Job& job, const JobFigures& figures) {
  const auto& rounds = job.rounds().all();
  const v1::RoundRecord& last =
      std::ranges::lower_bound(rounds, figures.loop_last_round, {}, [](const auto& one) {
        return one.record.round();
      })->record;
  const bool is_exception =
      last.end() == v1::RoundRecord::WORKER_FAILED && !last.hung() && !last.error().empty();
  std::string why = std::to_string(figures.loop_rounds) + " rounds have failed in " +
                    span_text(figures.loop_us) + (figures.present.only_crashes ? " without a step" : "") +
                    "; the last cause: " + (is_exception ? last.error() : last.cause());
  if (figures.state == v1::JOB_RESTARTING)
    add_clause(why, "it " + why_it_forms(*job.run(), figures.present.now_us));
  return why;
}

std::string why_it_stalls(const Job& job, const JobFigures& figures) {
  const int64_t now_us = figures.present.now_us;
  if (const v1::Diagnosis* suspicion = job.suspicion())
    return "no progress for " + span_text(now_us - suspicion->since_us()) + "; " +
           suspicion->verdict().text();
  if (figures.is_counted && figures.present.is_stalled && job.counts()->known_until_us(now_us) == now_us &&
      job.counts()->row().due_us() < now_us)
    return "no agent has reported a step for " + span_text(figures.step_age_us);
  const v1::Worker* worker = troubled_worker(job, figures);
  if (worker != nullptr && !figures.present.is_stalled)
    return worker_text(*worker) + " has made no step for " + span_text(now_us - worker->progressed_us());
  std::string why = "no worker has made a step for " + span_text(figures.step_age_us);
  if (worker != nullptr) add_clause(why, lag_text(*worker, figures));
  return why;
}

std::string with_end_of_round(std::string why, const v1::Job& job) {
  if (job.state() == v1::JOB_RESTARTING && !job.cause().empty())
    add_clause(why, "round " + std::to_string(job.round()) + " ended: " + job.cause());
  return why;
}

std::string why_it_stopped(const Job& job, const JobFigures& figures) {
  return with_end_of_round(why_it_is_empty(job.run()->row(), figures.present.now_us), job.row());
}

std::string why_it_waits(const Job& job, const JobFigures& figures) {
  return with_end_of_round(why_it_forms(*job.run(), figures.present.now_us), job.row());
}

std::string who_is_awaited(const Job&, const JobFigures& figures) {
  return shown_slow_rank(*figures.slow_round).text();
}

/// Adds what the samples say about a job that is slow by another measure.
std::string with_slow_rank(std::string why, const Job& job, const JobFigures& figures) {
  if (figures.slow_round != nullptr)
    add_clause(why, who_is_awaited(job, figures));
  else if (job.lacks_durations())
    add_clause(why, "to find a slow node with NCCL, Rallypoint needs TORCH_NCCL_ENABLE_TIMING=1");
  return why;
}

std::string why_it_lags(const Job& job, const JobFigures& figures) {
  std::string why = lag_text(*troubled_worker(job, figures), figures);
  if (const size_t others = job.straggling_nodes() - 1; others != 0)
    why += "; " + count_text(others, "more node") + (others == 1 ? " is" : " are") + " behind";
  return with_slow_rank(std::move(why), job, figures);
}

std::string why_it_slows(const Job& job, const JobFigures& figures) {
  const double before = std::max(figures.usual_steps_per_second, figures.mean_steps_per_second);
  return with_slow_rank(
      "makes " + rate_text(figures.steps_per_second) + " steps/s; before, it made " + rate_text(before), job,
      figures);
}

std::string why_it_failed(const Job& job, const JobFigures&) {
  return job.row().cause();
}

std::string in_its_round(const v1::JobSummary& job) {
  return " in round " + std::to_string(job.round());
}

// ---- The table

using v1::JobSummary;

/// A job has the trouble of the first row that applies.
constexpr TroubleRow kTroubles[] = {
    {JobSummary::CRASH_LOOP, 7, "failing", JobSummary::BAD, is_in_crash_loop, why_it_loops,
     [](const JobSummary& job) { return "is in a crash loop: " + job.why(); }},
    {JobSummary::STALLED, 6, "stalled", JobSummary::BAD, has_stalled, why_it_stalls,
     [](const JobSummary& job) { return "has stalled" + in_its_round(job) + ": " + job.why(); }},
    {JobSummary::NO_AGENTS, 5, "stopped", JobSummary::BAD, has_no_agents, why_it_stopped,
     [](const JobSummary& job) { return "has stopped, and " + job.why(); }},
    {JobSummary::RESTARTING, 4, "restarting", JobSummary::WARNING, waits_for_restart, why_it_waits,
     [](const JobSummary& job) { return "restarts: it " + job.why(); }},
    {JobSummary::WAITING, 3, "waiting", JobSummary::WARNING, waits_for_round, why_it_waits,
     [](const JobSummary& job) {
       return "waits with " + count_text(job.nodes(), "node") + ": it " + job.why();
     }},
    {JobSummary::STRAGGLER, 2, "slow", JobSummary::WARNING, has_straggler, why_it_lags,
     [](const JobSummary& job) { return "is slow" + in_its_round(job) + ": " + job.why(); }},
    {JobSummary::SLOWING, 1, "slow", JobSummary::WARNING, is_slowing, why_it_slows,
     [](const JobSummary& job) { return "has slowed down" + in_its_round(job) + ": it " + job.why(); }},
    {JobSummary::SLOW_RANK, 1, "slow", JobSummary::WARNING, has_slow_rank, who_is_awaited,
     [](const JobSummary& job) { return "has a slow node" + in_its_round(job) + ": " + job.why(); }},
    {JobSummary::JUST_FAILED, 0, "failed", JobSummary::BAD, has_failed_recently, why_it_failed,
     [](const JobSummary& job) { return job.why().empty() ? "failed" : "failed: " + job.why(); }},
};

constexpr bool has_one_row_per_trouble() {
  for (int number = 1; number <= JobSummary::Trouble_MAX; ++number)
    if (std::ranges::count(kTroubles, number, &TroubleRow::trouble) != 1) return false;
  return std::size(kTroubles) == JobSummary::Trouble_MAX;
}

constexpr bool is_valid_trouble_row(const TroubleRow& row) {
  return !row.status.empty() && row.tone != JobSummary::TONE_UNSPECIFIED &&
         (row.severity > 0 || row.trouble == JobSummary::JUST_FAILED) && row.severity <= kTroubleSeverityMax;
}

static_assert(has_one_row_per_trouble(), "each JobSummary.Trouble but NONE needs one row in kTroubles");
static_assert(std::ranges::all_of(kTroubles, is_valid_trouble_row),
              "a row needs a status, a tone, and a severity from 1 to kTroubleSeverityMax");
static_assert(std::ranges::is_sorted(kTroubles, std::greater(), &TroubleRow::severity),
              "the most severe row must come first");

}  // namespace

v1::JobSummary::Trouble find_trouble(const Job& job, const JobFigures& figures) {
  const bool has_ended = is_final(figures.state);
  for (const TroubleRow& row : kTroubles) {
    // Lists and metrics do not measure ended jobs, so they would miss any other trouble.
    if (has_ended && row.trouble != JobSummary::JUST_FAILED) continue;
    if (row.applies(job, figures)) return row.trouble;
  }
  return JobSummary::NONE;
}

const TroubleRow* trouble_row(v1::JobSummary::Trouble trouble) {
  const TroubleRow* row = std::ranges::find(kTroubles, trouble, &TroubleRow::trouble);
  return row == std::end(kTroubles) ? nullptr : row;
}

int trouble_severity(v1::JobSummary::Trouble trouble) {
  const TroubleRow* row = trouble_row(trouble);
  return row == nullptr ? 0 : row->severity;
}

std::string status_of(const JobFigures& figures) {
  if (const TroubleRow* row = trouble_row(figures.trouble)) return std::string(row->status);
  if (figures.present.is_stalled) return "paused";
  std::string name = name_of(figures.state);
  for (char& letter : name) letter = static_cast<char>(letter - 'A' + 'a');
  return name;
}

v1::SlowRank shown_slow_rank(const v1::RoundRecord& round) {
  v1::SlowRank slow = round.slow_rank();
  const bool runs = round.ended_us() == 0;
  std::string text = std::string(runs ? "the others wait" : "the others waited") + " for rank " +
                     std::to_string(slow.rank()) + " on node " + shortened(slow.node(), 100);
  if (slow.more_ranks() != 0) text += " and for " + count_text(slow.more_ranks(), "more rank");
  if (slow.slows_job() && slow.least_cost_percent() != 0)
    add_clause(text, std::string(runs ? "that costs" : "that cost") + " at least " +
                         std::to_string(slow.least_cost_percent()) + " % of a step");
  slow.set_text(std::move(text));
  return slow;
}

const v1::Worker* troubled_worker(const Job& job, const JobFigures& figures) {
  return figures.troubled_rank ? job.workers_by_rank().at(*figures.troubled_rank).get() : nullptr;
}

}  // namespace rallypoint::rendezvous
