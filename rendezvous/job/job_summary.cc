#include "rendezvous/job/job_summary.h"

#include <algorithm>
#include <cmath>

#include "raft/base/known_texts.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

constexpr size_t kWhyBytesMax = 600;
constexpr const char* kUnknownStatus = "unknown";

/// The nodes that keep a forming run from starting.
struct Absences {
  NameList awaited;  ///< They have a seat in the broken round, and have not rejoined.
  NameList gone;     ///< They had one.
  NameList drained;
  NameList parked;         ///< for another reason
  int64_t give_up_us = 0;  ///< when the first waiting agent times out
};

Absences absences_of(const Run& run) {
  Absences found;
  for (const auto& [name, node] : run.nodes()) {
    if (node.row.hold_until_us() != 0) continue;
    if (node.row.state() == v1::SEATED)
      found.awaited.add(name);
    else if (node.row.drained())
      found.drained.add(name);
    else if (node.is_present() && node.is_parked())
      found.parked.add(name);
    else if (node.is_present())
      found.give_up_us = earliest_set({found.give_up_us, run.join_deadline(node)});
    else if (node.row.last_round() == run.row().last_round())
      found.gone.add(name);
  }
  return found;
}

void add_drained(std::string& why, const Absences& absences) {
  if (absences.drained.size() != 0) add_clause(why, "leaves out " + absences.drained.text() + " (drained)");
}

std::string why_it_forms(const Run& run, int64_t now_us) {
  const v1::Run& row = run.row();
  const Absences absences = absences_of(run);
  const uint32_t expected = run.counts().ready + run.counts().seated - run.counts().drained;
  const uint32_t missing = row.config().min_nodes() - std::min(expected, row.config().min_nodes());
  std::string why;
  if (missing != 0) why = "needs " + count_text(missing, "more node");
  if (missing != 0 && absences.gone.size() != 0) why += " (gone: " + absences.gone.text() + ")";
  if (run.counts().holding != 0)
    add_clause(why, "waits for " + holders_text(run.nodes(), run.counts().holding));
  if (absences.awaited.size() != 0) add_clause(why, "waits for " + absences.awaited.text() + " to rejoin");
  add_drained(why, absences);
  if (absences.parked.size() != 0) add_clause(why, "leaves out " + absences.parked.text());
  if (missing != 0) {
    if (absences.give_up_us != 0) add_clause(why, "gives up in " + span_text(absences.give_up_us - now_us));
  } else if (row.backoff_until_us() > now_us) {
    add_clause(why, "pauses for another " + span_text(row.backoff_until_us() - now_us) + " after " +
                        count_text(row.failures(), "failure"));
  } else if (absences.awaited.size() == 0 && run.counts().holding == 0) {
    add_clause(why, "starts in " + span_text(run.last_call_end_us() - now_us) + ", or when " +
                        count_text(row.config().max_nodes(), "node") + " have come");
  }
  return why;
}

std::string why_it_is_empty(const v1::Run& run, int64_t now_us) {
  std::string why = "no agent is left: launch the job again, or cancel it";
  if (const int64_t abandon_us = run.config().abandon_ms() * 1000; abandon_us != 0)
    why += "; it fails in " + span_text(run.empty_since_us() + abandon_us - now_us);
  return why;
}

std::string worker_text(const v1::Worker& worker) {
  const std::string rank = "rank " + std::to_string(worker.rank());
  return worker.node().empty() ? rank : shortened(worker.node(), 100) + " (" + rank + ")";
}

std::string lag_text(const v1::Worker& worker, const JobFigures& figures) {
  return worker_text(worker) + " is " +
         count_text(static_cast<uint64_t>(lag_of(worker.step(), figures.steps.median)), "step") + " behind";
}

std::string why_it_stalls(const v1::Worker* worker, const JobFigures& figures) {
  if (worker != nullptr && !figures.present.is_stalled)
    return worker_text(*worker) + " has made no step for " +
           span_text(figures.present.now_us - worker->progressed_us());
  std::string why = "no worker has made a step for " + span_text(figures.step_age_us);
  if (worker != nullptr) add_clause(why, lag_text(*worker, figures));
  return why;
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
  return std::to_string(figures.loop_rounds) + " rounds have failed in " + span_text(figures.loop_us) +
         (figures.present.only_crashes ? " without a step" : "") +
         "; the last cause: " + (is_exception ? last.error() : last.cause());
}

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
    add_drained(remark, absences_of(*job.run()));
  if (const uint32_t newcomers = job.run()->counts().ready; newcomers != 0)
    add_clause(remark, count_text(newcomers, "newcomer") + (newcomers == 1 ? " waits" : " wait"));
  return remark;
}

std::string why_of(const Job& job, const v1::Worker* worker, const JobFigures& figures) {
  const int64_t now_us = figures.present.now_us;
  std::string why;
  switch (figures.trouble) {
    case v1::JobSummary::SLOWING:
      return "makes " + rate_text(figures.steps_per_second) + " steps/s; before, it made " +
             rate_text(std::max(figures.usual_steps_per_second, figures.mean_steps_per_second));
    case v1::JobSummary::CRASH_LOOP:
      why = why_it_loops(job, figures);
      if (figures.state == v1::JOB_RESTARTING) add_clause(why, "it " + why_it_forms(*job.run(), now_us));
      return why;
    case v1::JobSummary::STRAGGLER:
      why = lag_text(*worker, figures);
      if (const size_t others = job.straggling_nodes() - 1; others != 0)
        why += "; " + count_text(others, "more node") + (others == 1 ? " is" : " are") + " behind";
      return why;
    case v1::JobSummary::STALLED:
      if (const v1::Diagnosis* suspicion = job.suspicion())
        return "no progress for " + span_text(now_us - suspicion->since_us()) + "; " +
               suspicion->verdict().text();
      if (figures.is_counted && figures.present.is_stalled &&
          job.counts()->known_until_us(now_us) == now_us && job.counts()->row().due_us() < now_us)
        return "no agent has reported a step for " + span_text(figures.step_age_us);
      return why_it_stalls(worker, figures);
    case v1::JobSummary::WAITING:
    case v1::JobSummary::RESTARTING:
      why = why_it_forms(*job.run(), now_us);
      break;
    case v1::JobSummary::NO_AGENTS:
      why = why_it_is_empty(job.run()->row(), now_us);
      break;
    default:
      return remark_on(job, figures);
  }
  if (figures.state == v1::JOB_RESTARTING && !job.row().cause().empty())
    add_clause(why, "round " + std::to_string(job.row().round()) + " ended: " + job.row().cause());
  return why;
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
  switch (job.trouble()) {
    case v1::JobSummary::CRASH_LOOP:
      return "is in a crash loop" + why;
    case v1::JobSummary::SLOWING:
      return "has slowed down in " + round + ": it " + job.why();
    case v1::JobSummary::STRAGGLER:
      return "is slow in " + round + why;
    case v1::JobSummary::STALLED:
      return "has stalled in " + round + why;
    case v1::JobSummary::WAITING:
      return "waits with " + nodes + ": it " + job.why();
    case v1::JobSummary::RESTARTING:
      return "restarts: it " + job.why();
    case v1::JobSummary::NO_AGENTS:
      return "has stopped, and " + job.why();
    default:
      break;
  }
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
  if (summary.has_goodput()) summary.set_goodput_certainty(v1::JobSummary::UNKNOWN);
  if (summary.has_steps()) summary.mutable_steps()->clear_per_second();
}

}  // namespace

v1::JobSummary summarize_job(const Job& job, const JobFigures& figures, bool is_stale) {
  const v1::Job& row = job.row();
  const v1::Worker* worker =
      figures.troubled_rank ? job.workers_by_rank().at(*figures.troubled_rank).get() : nullptr;
  v1::JobSummary summary;
  summary.set_id(row.id());
  summary.set_state(figures.state);
  summary.set_trouble(figures.trouble);
  summary.set_status(status_of(figures));
  summary.set_why(shortened(why_of(job, worker, figures), kWhyBytesMax));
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
