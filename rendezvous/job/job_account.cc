#include "rendezvous/job/job_account.h"

#include <algorithm>

namespace rallypoint::rendezvous {
namespace {

constexpr int64_t kStallLimitUsMin = 10'000'000;
/// Applies until two reports have shown how long a step takes.
constexpr int64_t kStallLimitUsUnknown = 30'000'000;
/// Evaluations and checkpoints recur, so an earlier pause raises the limit, but not beyond this.
constexpr int64_t kRecurringPauseUsMax = 600'000'000;
constexpr int64_t kStallMeanPauses = 5;

int64_t end_or_now(const v1::RoundRecord& round, int64_t now_us) {
  return round.ended_us() != 0 ? round.ended_us() : now_us;
}

int64_t own_unreported_us(const v1::RoundRecord& round, int64_t now_us) {
  if (round.first_report_us() != 0) return 0;
  // A stall that has ended the round counts as detection.
  const int64_t until_us =
      round.last_progress_us() != 0 ? round.last_progress_us() : end_or_now(round, now_us);
  return until_us - round.began_us();
}

/// The start-up and the repeated steps of a round with reports.
Lost lost_at_start(const v1::RoundRecord& round, const Present& present) {
  Lost lost;
  if (round.first_report_us() == 0) return lost;
  lost.repeated_unknown = round.repeated_unknown();
  lost.startup_us = round.first_report_us() - std::max(round.began_us(), round.tally().origin_us());
  const bool goes_on = round.ended_us() == 0 && !present.is_stalled;
  const int64_t so_far_us = goes_on ? present.now_us : round.last_progress_us();
  lost.repeated_us = (round.caught_up_us() != 0 ? round.caught_up_us() : so_far_us) - round.first_report_us();
  return lost;
}

/// The detection of a round's end, and the gap after it until `until_us` or the end of the job.
Lost lost_at_end(const v1::RoundRecord& round, const Present& present, int64_t until_us) {
  Lost lost;
  if (round.ended_us() != 0) lost.rendezvous_us = accounted_until_us(round, until_us) - round.ended_us();
  if (round.last_progress_us() == 0 || round.end() == v1::RoundRecord::FINISHED) return lost;
  const int64_t idle_us = end_or_now(round, present.now_us) - round.last_progress_us();
  // A job that is cancelled between two steps has lost nothing.
  const bool was_healthy = round.end() == v1::RoundRecord::CLOSED && idle_us < stall_limit_us(round);
  if (round.ended_us() != 0 ? !was_healthy : present.is_stalled) lost.detection_us = idle_us;
  return lost;
}

}  // namespace

Lost& Lost::operator+=(const Lost& other) {
  detection_us += other.detection_us;
  rendezvous_us += other.rendezvous_us;
  startup_us += other.startup_us;
  repeated_us += other.repeated_us;
  paused_us += other.paused_us;
  repeated_unknown = repeated_unknown || other.repeated_unknown;
  return *this;
}

v1::LostTime Lost::message() const {
  v1::LostTime lost;
  lost.set_detection_us(detection_us);
  lost.set_rendezvous_us(rendezvous_us);
  lost.set_startup_us(startup_us);
  lost.set_repeated_us(repeated_us);
  lost.set_total_us(total_us());
  lost.set_gaps_only(gaps_only);
  lost.set_paused_us(paused_us);
  lost.set_repeated_unknown(repeated_unknown);
  return lost;
}

int64_t pause_limit_us(const v1::RoundRecord& round) {
  const v1::RoundTally& tally = round.tally();
  if (tally.advances() == 0) return kStallLimitUsUnknown;
  const int64_t mean_pause_us =
      (round.last_progress_us() - round.first_report_us()) / static_cast<int64_t>(tally.advances());
  return std::max(kStallLimitUsMin, kStallMeanPauses * mean_pause_us);
}

int64_t stall_limit_us(const v1::RoundRecord& round) {
  const int64_t recurring_us = std::min(2 * round.tally().longest_pause_us(), kRecurringPauseUsMax);
  return std::max(pause_limit_us(round), round.is_counted() ? 0 : recurring_us);
}

int64_t unreported_until(const v1::RoundRecord& round, int64_t now_us) {
  return round.tally().unreported_us() + own_unreported_us(round, now_us);
}

Lost lost_until(const v1::RoundRecord& round, const Present& present) {
  const v1::LostTime& before = round.tally().lost_before();
  Lost lost{before.detection_us(),
            before.rendezvous_us(),
            before.startup_us(),
            before.repeated_us(),
            !has_reports(round) && !present.only_crashes,
            before.paused_us() + round.paused_us(),
            before.repeated_unknown()};
  lost += lost_at_start(round, present);
  lost += lost_at_end(round, present, present.now_us);
  if (!lost.gaps_only) lost.startup_us += unreported_until(round, present.now_us);
  return lost;
}

Lost cost_of_end(const v1::RoundRecord& round, const v1::RoundRecord* next, bool launch_has_reports,
                 const Present& present) {
  Lost cost = lost_at_end(round, present, next != nullptr ? next->began_us() : present.now_us);
  cost.gaps_only = !launch_has_reports;
  if (cost.gaps_only) return cost;
  // No earlier end can be charged with a first round that never reported.
  if (!round.tally().has_lost_before()) cost.startup_us += own_unreported_us(round, present.now_us);
  if (next == nullptr) return cost;
  cost += lost_at_start(*next, present);
  cost.startup_us += own_unreported_us(*next, present.now_us);
  return cost;
}

}  // namespace rallypoint::rendezvous
