// The account of a job's time, computed from the records of its rounds (rendezvous/job/job_rounds.h).
//
//        last progress      round ends        round begins    first report      step reached again
//   ... useful |-- detection --|-- rendezvous --|-- start-up --|-- repeated --| useful ...
//
// The account of a launch begins with the first report of its first round, or with the start of that round if
// it has no report. A round without reports counts as start-up if another round of the launch has reports,
// and as useful otherwise. A stall that has ended it counts as detection, and one that ends by itself as a
// pause.
//
// Pure. The records carry sums that these functions compute, so lost_until() is a replicated rule.
#pragma once

#include <cstdint>

#include "rendezvous/job_status.pb.h"

namespace rallypoint::rendezvous {

struct Lost {
  int64_t detection_us = 0;
  int64_t rendezvous_us = 0;
  int64_t startup_us = 0;
  int64_t repeated_us = 0;
  bool gaps_only = false;
  int64_t paused_us = 0;
  bool repeated_unknown = false;

  [[nodiscard]] int64_t total_us() const {
    return detection_us + rendezvous_us + startup_us + repeated_us + paused_us;
  }
  Lost& operator+=(const Lost& other);
  [[nodiscard]] v1::LostTime message() const;
};

/// True if this round or an earlier one of its launch has reports.
[[nodiscard]] inline bool has_reports(const v1::RoundRecord& round) {
  return round.first_report_us() != 0 || round.step_to_reach() != 0;
}

/// Where the account of a launch ends for now, if `round` is its newest round.
[[nodiscard]] inline int64_t accounted_until_us(const v1::RoundRecord& round, int64_t now_us) {
  if (round.deserted_us() != 0) return round.deserted_us();
  return round.job_ended_us() != 0 ? round.job_ended_us() : now_us;
}

/// A longer time without a step is a pause. It follows from the mean time between earlier steps.
[[nodiscard]] int64_t pause_limit_us(const v1::RoundRecord& round);
/// Workers that make no step for this long have stalled. For reported steps it also allows for the pauses
/// that the round has had. For counted ones, the agents say whether the workers are busy.
[[nodiscard]] int64_t stall_limit_us(const v1::RoundRecord& round);

/// The present, as far as it matters for a round that has no end or no successor yet.
struct Present {
  int64_t now_us = 0;
  bool is_stalled = false;    ///< All workers have stalled, so the time since the last progress is lost.
  bool only_crashes = false;  ///< The launch has no step and is in a crash loop, so all its time is start-up.
};

/// What the launch has lost up to the present, if `round` is its newest round.
[[nodiscard]] Lost lost_until(const v1::RoundRecord& round, const Present& present);
/// The length of the rounds without reports, likewise. lost_until() includes it if has_reports().
[[nodiscard]] int64_t unreported_until(const v1::RoundRecord& round, int64_t now_us);

/// What the end of `round` has cost. `next` is the next round of the launch, or null. The costs of all rounds
/// of a launch and their pauses add up to lost_until() of its newest round.
[[nodiscard]] Lost cost_of_end(const v1::RoundRecord& round, const v1::RoundRecord* next,
                               bool launch_has_reports, const Present& present);

}  // namespace rallypoint::rendezvous
