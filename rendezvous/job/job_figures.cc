#include "rendezvous/job/job_figures.h"

#include <algorithm>

#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

/// A shorter round has no mean to compare the recent rate with.
constexpr int64_t kSlowingAfterUs = 60'000'000;
/// A single evaluation or checkpoint must not look like a slower job.
constexpr int64_t kSlowingPausesMin = 2;

double per_second(int64_t steps, int64_t us) {
  return us <= 0 ? 0 : static_cast<double>(steps) * 1e6 / static_cast<double>(us);
}

void measure_nodes(const Run& run, JobFigures& figures) {
  figures.min_nodes = run.row().config().min_nodes();
  figures.max_nodes = run.row().config().max_nodes();
  if (run.row().state() == v1::FORMING)
    figures.nodes = run.counts().ready;
  else if (run.round() != nullptr)
    figures.nodes = run.round()->nodes();
}

void measure_rates(const v1::RoundRecord& round, JobFigures& figures) {
  const v1::RoundTally& tally = round.tally();
  figures.mean_steps_per_second =
      per_second(tally.steps(), round.last_progress_us() - round.first_report_us());
  if (round.ended_us() == 0 && !figures.present.is_stalled)
    figures.steps_per_second =
        per_second(tally.steps() - tally.older_steps(), round.last_progress_us() - tally.older_us());
}

bool is_slowing(const v1::RoundRecord& round, const JobFigures& figures) {
  const v1::RoundTally& tally = round.tally();
  const int64_t window_us = round.last_progress_us() - tally.older_us();
  return round.last_progress_us() - round.first_report_us() >= kSlowingAfterUs &&
         window_us >= kSlowingPausesMin * tally.recent_pause_us() &&
         figures.steps_per_second < figures.mean_steps_per_second / 2;
}

/// Finds workers of a running round that make no steps, unless they have announced the pause.
void find_stall(const Job& job, const Run& run, const v1::RoundRecord* round, JobFigures& figures) {
  const auto longest = job.progress().longest_stalled();
  if (!longest || figures.state == v1::JOB_CHECKPOINTING || run.counts().promised != 0) return;
  const int64_t until_us = figures.present.now_us -
                           stall_limit_us(round != nullptr ? *round : v1::RoundRecord::default_instance());
  if (until_us < std::max(job.excused_until_us(), run.last_promised().us)) return;
  figures.stalled_until_us = until_us;
  if (figures.steps.last_step_us <= until_us) {
    figures.present.is_stalled = true;
    figures.trouble = v1::JobSummary::STALLED;
    // The others wait for the worker with the fewest steps.
    figures.troubled_rank = job.progress().slowest(
        [&](uint32_t rank) { return !run.has_finished(job.workers_by_rank().at(rank)->node()); });
  } else if (longest->since_us <= until_us &&
             !run.has_finished(job.workers_by_rank().at(longest->rank)->node())) {
    figures.trouble = v1::JobSummary::STALLED;
    figures.troubled_rank = longest->rank;
  }
}

void find_trouble(const Job& job, const Run& run, const v1::RoundRecord* round, JobFigures& figures) {
  if (run.row().state() == v1::FORMING) {
    const bool restarts = figures.state == v1::JOB_RESTARTING;
    figures.trouble = restarts ? v1::JobSummary::RESTARTING : v1::JobSummary::WAITING;
    if (run.is_empty()) figures.trouble = v1::JobSummary::NO_AGENTS;
    return;
  }
  find_stall(job, run, round, figures);
  if (const v1::Diagnosis* suspicion = job.suspicion()) {
    figures.trouble = v1::JobSummary::STALLED;
    figures.troubled_rank.reset();
    figures.suspected_node = suspicion->verdict().node();
  }
  if (figures.trouble != v1::JobSummary::NONE) return;
  figures.troubled_rank = job.straggler();
  if (figures.troubled_rank) figures.trouble = v1::JobSummary::STRAGGLER;
}

void measure_account(const v1::RoundRecord& round, JobFigures& figures) {
  figures.has_account = true;
  figures.restarts = round.restarts();
  figures.lost = lost_until(round, figures.present);
  figures.elapsed_us = accounted_until_us(round, figures.present.now_us) - round.tally().origin_us();
  const auto elapsed = static_cast<double>(std::max<int64_t>(figures.elapsed_us, 1));
  figures.goodput = std::clamp(1 - static_cast<double>(figures.lost.total_us()) / elapsed, 0.0, 1.0);
}

/// False if the job was launched again and has had no round since. What it keeps is of the launch before.
bool has_launch_begun(const Job& job) {
  const v1::Job& row = job.row();
  const v1::RoundRecord* round = job.rounds().newest();
  const bool has_failed_again = is_final(row.state()) && row.state() != v1::JOB_SUCCEEDED &&
                                round != nullptr && round->job_ended_us() < row.ended_us();
  return row.state() != v1::JOB_FORMING && !has_failed_again;
}

}  // namespace

JobFigures measure_job(const Job& job, Instant now) {
  JobFigures figures;
  figures.state = job.row().state();
  figures.present.now_us = now.us;
  const bool has_begun = has_launch_begun(job);
  const v1::RoundRecord* round = has_begun ? job.rounds().newest() : nullptr;
  const bool has_ended = is_final(figures.state);
  if (has_begun) figures.steps = job.steps();
  if (figures.steps.last_step_us != 0)
    figures.step_age_us = (has_ended ? job.row().ended_us() : now.us) - figures.steps.last_step_us;
  if (const Run* run = job.run()) {
    measure_nodes(*run, figures);
    if (!has_ended) find_trouble(job, *run, round, figures);
  }
  if (round == nullptr) {
    if (has_begun && job.row().round() != 0) figures.restarts = static_cast<uint32_t>(job.row().round() - 1);
    return figures;
  }
  measure_rates(*round, figures);
  measure_account(*round, figures);
  const bool runs_freely = figures.state == v1::JOB_RUNNING || figures.state == v1::JOB_DEGRADED;
  if (runs_freely && figures.trouble == v1::JobSummary::NONE && is_slowing(*round, figures))
    figures.trouble = v1::JobSummary::SLOWING;
  return figures;
}

}  // namespace rallypoint::rendezvous
