#include "rendezvous/job/job_summary.h"

#include <algorithm>
#include <cmath>

#include "raft/base/known_texts.h"
#include "rendezvous/job/job_troubles.h"
#include "rendezvous/job/job_waits.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

constexpr size_t kWhyBytesMax = 600;
constexpr const char* kUnknownStatus = "unknown";

/// What is worth knowing about a job without trouble.
std::string remark_on(const Job& job, const JobFigures& figures) {
  if (figures.state == v1::JOB_QUEUED) return "nobody has joined yet";
  if (is_final(figures.state) || job.run() == nullptr) return job.row().cause();
  std::string remark;
  if (figures.state == v1::JOB_CHECKPOINTING) remark = job.view().cause();
  if (figures.present.is_stalled || figures.has_lost_count)
    remark = "no step for " + span_text(figures.step_age_us) + ", as during an evaluation or a checkpoint";
  if (const v1::RoundRecord* round = job.rounds().newest();
      round != nullptr && has_reports(*round) && round->first_report_us() == 0)
    add_clause(remark, "restarted " + span_text(figures.present.now_us - round->began_us()) +
                           " ago, and has made no step yet");
  if (figures.nodes < figures.max_nodes)
    add_clause(remark,
               "has " + std::to_string(figures.nodes) + " of " + count_text(figures.max_nodes, "node"));
  if (figures.nodes < figures.max_nodes && job.run()->counts().parked != 0)
    add_drained_nodes(remark, *job.run());
  if (const uint32_t newcomers = job.run()->counts().ready; newcomers != 0)
    add_clause(remark, count_text(newcomers, "newcomer") + (newcomers == 1 ? " waits" : " wait"));
  if (figures.slow_round != nullptr) add_clause(remark, shown_slow_rank(*figures.slow_round).text());
  return remark;
}

void add_steps(const JobFigures& figures, v1::JobSteps& steps) {
  steps.set_workers(figures.steps.workers);
  steps.set_lowest(figures.steps.lowest);
  steps.set_median(figures.steps.median);
  steps.set_highest(figures.steps.highest);
  steps.set_age_us(figures.step_age_us);
  steps.set_per_second(figures.steps_per_second);
  steps.set_mean_per_second(figures.mean_steps_per_second);
  steps.set_is_counted(figures.is_counted);
  steps.set_usual_per_second(figures.usual_steps_per_second);
}

std::string predicate_of(const v1::JobSummary& job) {
  const std::string round = "round " + std::to_string(job.round());
  const std::string nodes = count_text(job.nodes(), "node");
  const std::string why = job.why().empty() ? "" : ": " + job.why();
  if (job.status() == kUnknownStatus) return "is in an unknown state" + why;
  if (job.status() == "paused") return "pauses in " + round + why;
  if (const TroubleRow* trouble = trouble_row(job.trouble())) return trouble->predicate(job);
  switch (job.state()) {
    case v1::JOB_QUEUED:
      return "is queued" + why;
    case v1::JOB_SUCCEEDED:
      return job.round() == 0 ? "succeeded" : "succeeded in " + round + " on " + nodes;
    case v1::JOB_FAILED:
      return "failed" + why;
    case v1::JOB_CANCELLED:
      return known_texts::is_plain_cancellation(job.why()) ? "was cancelled" : "was cancelled" + why;
    case v1::JOB_CHECKPOINTING:
      return "writes a checkpoint in " + round + " on " + nodes;
    case v1::JOB_DEGRADED:
      return "runs in " + round + " on " + std::to_string(job.nodes()) + " of " +
             count_text(job.max_nodes(), "node");
    default:
      return "runs in " + round + " on " + nodes;
  }
}

/// Without a quorum, a job that was well may be frozen or dead by now.
void mark_as_unknown(v1::JobSummary& summary) {
  summary.set_why("the cluster has no leader; before that, the job was " + summary.status());
  summary.set_status(kUnknownStatus);
  summary.clear_tone();
  summary.clear_slow_rank();
  if (summary.has_goodput()) summary.set_goodput_certainty(v1::JobSummary::UNKNOWN);
  if (summary.has_steps()) summary.mutable_steps()->clear_per_second();
}

}  // namespace

v1::JobSummary summarize_job(const Job& job, const JobFigures& figures, bool is_stale) {
  const v1::Job& row = job.row();
  const v1::Worker* worker = troubled_worker(job, figures);
  const TroubleRow* trouble = trouble_row(figures.trouble);
  v1::JobSummary summary;
  summary.set_id(row.id());
  summary.set_state(figures.state);
  summary.set_trouble(figures.trouble);
  summary.set_status(status_of(figures));
  if (trouble != nullptr) summary.set_tone(trouble->tone);
  summary.set_why(
      shortened(trouble != nullptr ? trouble->why(job, figures) : remark_on(job, figures), kWhyBytesMax));
  if (worker != nullptr || is_final(figures.state) || figures.state == v1::JOB_RESTARTING)
    summary.set_culprit(
        shortened(worker != nullptr ? worker->node() : row.culprit(), JobLimits::kIdBytesMax));
  if (!figures.suspected_node.empty()) summary.set_culprit(figures.suspected_node);
  summary.set_round(row.round());
  summary.set_attempt(row.attempt());
  summary.set_created_wall_us(row.created_wall_us());
  summary.set_since_wall_us(job.state_since_wall_us());
  summary.set_nodes(figures.nodes);
  summary.set_min_nodes(figures.min_nodes);
  summary.set_max_nodes(figures.max_nodes);
  if (const Run* run = job.run(); run != nullptr && run->round() != nullptr)
    summary.set_world_size(run->round()->world_size());
  if (figures.steps.workers != 0) add_steps(figures, *summary.mutable_steps());
  if (figures.slow_round != nullptr) *summary.mutable_slow_rank() = shown_slow_rank(*figures.slow_round);
  summary.set_restarts(figures.restarts);
  if (figures.has_account) {
    *summary.mutable_lost() = figures.lost.message();
    summary.set_elapsed_us(figures.elapsed_us);
    summary.set_goodput(figures.goodput);
    summary.set_goodput_certainty(figures.certainty);
  }
  if (is_stale && !is_final(figures.state)) mark_as_unknown(summary);
  return summary;
}

std::string verdict_on(const v1::JobSummary& job) {
  std::string verdict = job.id() + ' ' + predicate_of(job);
  if (!verdict.ends_with('.')) verdict += '.';
  if (!job.has_goodput() || job.status() == kUnknownStatus) return verdict;
  if (job.goodput_certainty() == v1::JobSummary::UNKNOWN)
    return verdict + (job.has_steps() ? " Its goodput is unknown."
                                      : " Its goodput is unknown, because no step was seen.");
  // Rounding must not hide that something was lost.
  const int64_t percent = std::min<int64_t>(std::llround(job.goodput() * 100), 99);
  // Slow steps and the time without agents do not count as lost.
  const bool is_unharmed = job.restarts() == 0 && (job.trouble() == v1::JobSummary::NONE ||
                                                   job.trouble() == v1::JobSummary::JUST_FAILED);
  if (job.lost().total_us() == 0) return verdict + (is_unharmed ? " It has lost no time." : "");
  return verdict + (job.goodput_certainty() == v1::JobSummary::AT_MOST ? " At most " : " ") +
         std::to_string(percent) + " % of its time was useful.";
}

}  // namespace rallypoint::rendezvous
