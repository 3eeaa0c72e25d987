// The numbers that describe a job at one moment, and what is wrong with it. Summaries, metrics and time
// series all come from here, so that they agree.
//
// Pure; nothing here is replicated.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "rendezvous/job/job.h"
#include "rendezvous/job/job_account.h"
#include "rendezvous/job_status.pb.h"

namespace rallypoint::rendezvous {

struct JobFigures {
  v1::JobState state = v1::JOB_STATE_UNSPECIFIED;
  /// It follows from the other fields, by the table in rendezvous/job/job_troubles.cc.
  v1::JobSummary::Trouble trouble = v1::JobSummary::NONE;
  bool has_just_failed = false;
  bool is_forming = false;  ///< True if the job has a run that waits for its next round.
  /// True if a hang is suspected, or workers have made no step for longer than a pause would explain.
  bool has_stall = false;
  /// The worker that a stall or a straggler is about. A stall of all workers at one step has none.
  std::optional<uint32_t> troubled_rank;
  /// The node that the verdict on a suspected hang names; may be empty.
  std::string suspected_node;
  /// The round whose slow rank describes the job; null if there is none. It is valid until the job changes.
  const v1::RoundRecord* slow_round = nullptr;

  /// The rounds that have failed in a row. This and the next two are 0 unless the job is in a crash loop.
  uint32_t loop_rounds = 0;
  int64_t loop_us = 0;  ///< since the first of these rounds began
  uint64_t loop_last_round = 0;

  uint32_t nodes = 0;  ///< as in v1.JobSummary
  uint32_t min_nodes = 0;
  uint32_t max_nodes = 0;
  uint32_t restarts = 0;

  Progress::Steps steps;
  bool is_counted = false;
  bool has_lost_count = false;  ///< The workers are busy, but only their first steps were counted.
  int64_t step_age_us = 0;      ///< since any worker last made a step
  double steps_per_second = 0;
  double mean_steps_per_second = 0;
  double usual_steps_per_second = 0;
  /// A worker whose last step was at this time or earlier has stalled; 0 = none can.
  int64_t stalled_until_us = 0;
  Present present;

  /// False before the first round of a launch, and without records. The next three are 0 then.
  bool has_account = false;
  Lost lost;
  int64_t elapsed_us = 0;
  double goodput = 0;  ///< from 0 to 1
  v1::JobSummary::Certainty certainty = v1::JobSummary::UNKNOWN;
};

/// A job that has failed at this time or later needs attention. The result changes once a minute.
[[nodiscard]] int64_t just_failed_since_us(Instant now);
[[nodiscard]] inline bool has_just_failed(const v1::Job& job, Instant now, Compat compat) {
  if (compat <= Compat::k0_2) return false;  // In that release, no ended job has trouble.
  return job.state() == v1::JOB_FAILED && job.ended_us() >= just_failed_since_us(now);
}

/// `now` is cluster time, and not before the last applied entry. Takes O(log n), and in a crash loop
/// O(rounds).
[[nodiscard]] JobFigures measure_job(const Job& job, Instant now, Compat compat = Compat::kNone);

/// How far `step` is behind `median`; 0 if it is not.
[[nodiscard]] inline int64_t lag_of(int64_t step, int64_t median) {
  int64_t lag = 0;
  if (step >= median) return 0;
  return __builtin_sub_overflow(median, step, &lag) ? INT64_MAX : lag;
}

}  // namespace rallypoint::rendezvous
