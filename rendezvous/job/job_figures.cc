#include "rendezvous/job/job_figures.h"

#include <algorithm>

#include "rendezvous/job/job_troubles.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

/// A crash loop is so many failed rounds in a row, of which each was short or made no new step.
constexpr uint32_t kLoopRoundsMin = 3;
constexpr int64_t kShortRoundUsMax = 600'000'000;
/// A start can take longer. But a job without steps may also be one whose steps cannot be counted.
constexpr int64_t kFailedStartUsMax = 3'600'000'000;
/// The loop is over when a round has outlasted its rounds twice, and this.
constexpr int64_t kLoopOverUsMin = 60'000'000;
/// Busy workers that make no step for longer need attention too.
constexpr int64_t kBusyPauseUsMax = 600'000'000;
/// After a few steps, a script may capture its step in a CUDA graph, where it cannot be counted.
constexpr int64_t kWarmUpStepsMax = 16;
constexpr int64_t kJustFailedUs = 3'600'000'000;
/// An upper bound of the goodput from here on says nothing. The alert for low goodput has the same limit.
constexpr double kTellingGoodputMax = 0.8;

double per_second(int64_t steps, int64_t us) {
  return us <= 0 ? 0 : static_cast<double>(steps) * 1e6 / static_cast<double>(us);
}

void measure_nodes(const Run& run, JobFigures& figures) {
  figures.min_nodes = run.row().config().min_nodes();
  figures.max_nodes = run.row().config().max_nodes();
  figures.is_forming = run.row().state() == v1::FORMING;
  if (figures.is_forming)
    figures.nodes = run.counts().ready;
  else if (run.round() != nullptr)
    figures.nodes = run.round()->nodes();
}

void measure_rates(const v1::RoundRecord& round, JobFigures& figures) {
  const v1::RoundTally& tally = round.tally();
  figures.mean_steps_per_second =
      per_second(tally.steps(), round.last_progress_us() - round.first_report_us() - round.paused_us());
  if (tally.usual_step_ns() != 0)
    figures.usual_steps_per_second = 1e9 / static_cast<double>(tally.usual_step_ns());
  if (round.ended_us() == 0 && !figures.present.is_stalled && !figures.has_lost_count)
    figures.steps_per_second =
        per_second(tally.steps() - tally.older_steps(), round.last_progress_us() - tally.older_us());
}

/// The agents say until when there was no step, and whether the workers do something else.
void find_counted_stall(const Job& job, const Run& run, const v1::RoundRecord& round, JobFigures& figures) {
  if (round.first_report_us() == 0) {
    if (figures.present.now_us - round.began_us() > kBusyPauseUsMax) figures.has_stall = true;
    return;
  }
  const int64_t known_us = job.counts()->known_until_us(figures.present.now_us);
  figures.step_age_us = std::max<int64_t>(known_us - round.last_progress_us(), 0);
  const int64_t excused_us = round.tally().excused_until_us();
  const int64_t since_us = std::min(
      known_us, excused_us == 0 ? round.last_progress_us() : std::max(excused_us, round.last_progress_us()));
  const int64_t limit_us = stall_limit_us(round);
  const bool has_finished_node = run.counts().seated < round.nodes();
  if (known_us - since_us < limit_us || has_finished_node) return;
  const bool is_busy = job.counts()->is_busy(known_us - limit_us / 2);
  figures.step_age_us = figures.present.now_us - round.last_progress_us();
  figures.has_lost_count =
      is_busy && round.tally().steps() < kWarmUpStepsMax && round.tally().usual_step_ns() == 0;
  if (figures.has_lost_count) return;
  figures.present.is_stalled = true;
  // Evaluations and checkpoints recur.
  const int64_t recurring_us = 2 * round.tally().longest_pause_us();
  if (known_us - since_us >
      (is_busy ? std::max(kBusyPauseUsMax, recurring_us) : std::min(kBusyPauseUsMax, recurring_us)))
    figures.has_stall = true;
}

void find_crash_loop(const Job& job, const v1::RoundRecord& round, JobFigures& figures) {
  const JobRounds::Failures loop = job.rounds().failures_in_a_row([](const v1::RoundRecord& one) {
    const int64_t length_us = one.ended_us() - one.began_us();
    if (has_reports(one)) return length_us < kShortRoundUsMax || !has_new_step(one);
    return length_us < (one.end() == v1::RoundRecord::WORKER_FAILED ? kFailedStartUsMax : kShortRoundUsMax);
  });
  if (loop.rounds < kLoopRoundsMin) return;
  const int64_t now_us = accounted_until_us(round, figures.present.now_us);
  const bool repeats = round.ended_us() == 0 && has_reports(round) && !has_new_step(round);
  if (!repeats && now_us - loop.newest->ended_us() > std::max(kLoopOverUsMin, 2 * loop.longest_us)) return;
  figures.loop_rounds = loop.rounds;
  figures.loop_us = now_us - loop.oldest->began_us();
  figures.loop_last_round = loop.newest->round();
  figures.present.only_crashes = !has_reports(round) && loop.oldest->restarts() == 0 &&
                                 loop.longest_us < kShortRoundUsMax && figures.state != v1::JOB_SUCCEEDED;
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
    figures.has_stall = true;
    // The others wait for the worker with the fewest steps.
    figures.troubled_rank = job.progress().slowest(
        [&](uint32_t rank) { return !run.has_finished(job.workers_by_rank().at(rank)->node()); });
  } else if (longest->since_us <= until_us &&
             !run.has_finished(job.workers_by_rank().at(longest->rank)->node())) {
    figures.has_stall = true;
    figures.troubled_rank = longest->rank;
  }
}

void find_late_workers(const Job& job, const Run& run, const v1::RoundRecord* round, JobFigures& figures) {
  if (figures.is_counted)
    find_counted_stall(job, run, *round, figures);
  else
    find_stall(job, run, round, figures);
  if (const v1::Diagnosis* suspicion = job.suspicion()) {
    figures.has_stall = true;
    figures.troubled_rank.reset();
    figures.suspected_node = suspicion->verdict().node();
  }
  if (!figures.has_stall) figures.troubled_rank = job.straggler();
}

void measure_account(const v1::RoundRecord& round, JobFigures& figures) {
  figures.has_account = true;
  figures.restarts = round.restarts();
  figures.lost = lost_until(round, figures.present);
  figures.elapsed_us = accounted_until_us(round, figures.present.now_us) - round.tally().origin_us();
  const auto elapsed = static_cast<double>(std::max<int64_t>(figures.elapsed_us, 1));
  figures.goodput = std::clamp(1 - static_cast<double>(figures.lost.total_us()) / elapsed, 0.0, 1.0);
  if (figures.has_lost_count || (figures.lost.gaps_only && figures.goodput >= kTellingGoodputMax)) return;
  const bool is_bound = figures.lost.gaps_only || figures.lost.repeated_unknown;
  figures.certainty = is_bound ? v1::JobSummary::AT_MOST : v1::JobSummary::MEASURED;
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

int64_t just_failed_since_us(Instant now) {
  constexpr int64_t kMinuteUs = 60'000'000;
  return now.us / kMinuteUs * kMinuteUs - kJustFailedUs;
}

JobFigures measure_job(const Job& job, Instant now, Compat compat) {
  JobFigures figures;
  figures.state = job.row().state();
  figures.present.now_us = now.us;
  const bool has_begun = has_launch_begun(job);
  const v1::RoundRecord* round = has_begun ? job.rounds().newest() : nullptr;
  const bool has_ended = is_final(figures.state);
  figures.has_just_failed = has_just_failed(job.row(), now, compat);
  if (has_begun) figures.steps = job.steps();
  figures.is_counted = round != nullptr && round->is_counted();
  if (figures.steps.last_step_us != 0)
    figures.step_age_us = (has_ended ? job.row().ended_us() : now.us) - figures.steps.last_step_us;
  if (const Run* run = job.run()) {
    measure_nodes(*run, figures);
    if (!has_ended && !figures.is_forming) find_late_workers(job, *run, round, figures);
  }
  if (round != nullptr) {
    find_crash_loop(job, *round, figures);
    measure_rates(*round, figures);
    measure_account(*round, figures);
    // Programs for earlier releases know neither the trouble nor the remark.
    if (round->has_slow_rank() && compat > Compat::k0_4) figures.slow_round = round;
  } else if (has_begun && job.row().round() != 0) {
    figures.restarts = static_cast<uint32_t>(job.row().round() - 1);
  }
  figures.trouble = find_trouble(job, figures);
  return figures;
}

}  // namespace rallypoint::rendezvous
