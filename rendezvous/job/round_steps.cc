#include "rendezvous/job/round_steps.h"

#include <algorithm>

#include "rendezvous/job/job_account.h"

namespace rallypoint::rendezvous {
namespace {

/// The recent rate covers one to two of these.
constexpr int64_t kRateWindowUs = 10'000'000;
/// A rate must last for so many windows to become the usual one. A single jump of the step does not.
constexpr int kUsualRateWindows = 3;
/// After this time a lower rate becomes the usual one, because a later phase of a job may be slower.
constexpr int64_t kUsualRateAgeUsMax = int64_t{24} * 3600 * 1'000'000;
/// Further long steps in a row are no pauses, but a new pace.
constexpr uint32_t kPausesInRowMax = 2;

int64_t scaled(int64_t value, int64_t numerator, int64_t denominator) {
  __extension__ using Wide = __int128;
  return static_cast<int64_t>(std::min<Wide>(Wide{value} * numerator / denominator, kRecordedStepMax));
}

/// A rate is no measure if the step did not rise, as when it counts from the start of each epoch.
void follow_usual_rate(v1::RoundTally& tally, int64_t at_us) {
  auto& windows = *tally.mutable_window_step_ns();
  const int64_t steps = tally.steps() - tally.newer_steps();
  if (steps == 0) return windows.Clear();
  if (windows.size() == kUsualRateWindows) windows.erase(windows.begin());
  windows.Add(scaled(at_us - tally.newer_us(), 1000, steps));
  if (windows.size() < kUsualRateWindows) return;
  const int64_t step_ns = std::ranges::max(windows);
  const bool is_known = tally.usual_step_ns() != 0 && at_us - tally.usual_since_us() < kUsualRateAgeUsMax;
  if (is_known && step_ns > tally.usual_step_ns()) return;
  tally.set_usual_step_ns(step_ns);
  tally.set_usual_since_us(at_us);
}

/// Counts what the time since the last step is longer than its `steps` usually take, if that is a pause.
void count_pause(v1::RoundRecord& record, int64_t steps, int64_t at_us) {
  v1::RoundTally& tally = *record.mutable_tally();
  if (tally.advances() == 0) return;  // Nothing tells how long a step takes.
  const int64_t active_us = record.last_progress_us() - record.first_report_us() - record.paused_us();
  const int64_t mean_gap_us = active_us / static_cast<int64_t>(tally.advances());
  const int64_t work_us =
      steps == 0 || tally.steps() == 0 ? mean_gap_us : scaled(active_us, steps, tally.steps());
  // The tally has INT64_MAX during an announced pause.
  const int64_t gap_us =
      at_us - std::min(at_us, std::max(record.last_progress_us(),
                                       tally.excused_until_us() == 0 ? INT64_MIN : tally.excused_until_us()));
  // An agent marks the steps before and after a pause. Reports have such gaps when the cluster was away.
  const int64_t longest_us =
      record.is_counted() ? gap_us / steps : gap_us - std::max<int64_t>(work_us - mean_gap_us, 0);
  if (longest_us < pause_limit_us(record)) return tally.clear_long_steps();
  tally.set_long_steps(std::min(tally.long_steps(), kPausesInRowMax) + 1);
  // Until the round has caught up, all its time counts as repeated.
  if (tally.long_steps() > kPausesInRowMax || record.caught_up_us() == 0 || gap_us <= work_us) return;
  record.set_paused_us(record.paused_us() + gap_us - work_us);
  record.set_pauses(record.pauses() + 1);
  // The rates leave pauses out.
  tally.set_older_us(tally.older_us() + gap_us - work_us);
  tally.set_newer_us(tally.newer_us() + gap_us - work_us);
}

void count_advance(v1::RoundRecord& record, const TimedStep& next, ClusterVersion version) {
  v1::RoundTally& tally = *record.mutable_tally();
  // Some programs count steps from the start of each epoch.
  const int64_t steps = std::max<int64_t>(next.step - record.last_step(), 0);
  if (version >= since::kCountedSteps) count_pause(record, steps, next.at_us);
  const int64_t advances = record.is_counted() ? steps : 1;
  tally.set_advances(tally.advances() + static_cast<uint64_t>(advances));
  tally.set_steps(std::min(tally.steps() + steps, kRecordedStepMax));
  const int64_t pause_us = (next.at_us - record.last_progress_us()) / advances;
  tally.set_longest_pause_us(std::max(tally.longest_pause_us(), pause_us));
  tally.set_recent_pause_us(std::max(tally.recent_pause_us(), pause_us));
  tally.set_newer_pause_us(std::max(tally.newer_pause_us(), pause_us));
  if (next.at_us - tally.newer_us() < kRateWindowUs) return;
  if (version >= since::kCountedSteps) follow_usual_rate(tally, next.at_us);
  tally.set_recent_pause_us(tally.newer_pause_us());
  tally.clear_newer_pause_us();
  tally.set_older_steps(tally.newer_steps());
  tally.set_older_us(tally.newer_us());
  tally.set_newer_steps(tally.steps());
  tally.set_newer_us(next.at_us);
}

}  // namespace

void add_step(v1::RoundRecord& record, const TimedStep& next, ClusterVersion version) {
  int64_t caught_up_us = next.at_us;
  if (record.first_report_us() == 0) {
    record.set_first_report_us(next.at_us);
    record.set_first_step(next.step);
    v1::RoundTally& tally = *record.mutable_tally();
    if (!tally.has_lost_before()) tally.set_origin_us(next.at_us);
    tally.set_older_us(next.at_us);
    tally.set_newer_us(next.at_us);
  } else {
    if (record.is_counted() && record.caught_up_us() == 0 && next.step > record.step_to_reach())
      caught_up_us -= scaled(next.at_us - record.last_progress_us(), next.step - record.step_to_reach(),
                             next.step - record.last_step());
    count_advance(record, next, version);
  }
  if (record.caught_up_us() == 0 && next.step >= record.step_to_reach())
    record.set_caught_up_us(caught_up_us);
  record.set_last_step(next.step);
  record.set_last_progress_us(next.at_us);
}

void forget_counted_steps(v1::RoundRecord& record) {
  const v1::RoundTally counted = record.tally();
  record.clear_tally();
  v1::RoundTally& tally = *record.mutable_tally();
  tally.set_origin_us(counted.origin_us());
  if (counted.has_lost_before()) *tally.mutable_lost_before() = counted.lost_before();
  tally.set_unreported_us(counted.unreported_us());
  tally.set_wall_offset_us(counted.wall_offset_us());
  tally.set_excused_until_us(counted.excused_until_us());
  // The workers may count in another unit, so the steps of earlier rounds are no goal.
  record.set_repeated_unknown(record.step_to_reach() != 0);
  record.clear_step_to_reach();
  record.clear_is_counted();
  record.clear_first_report_us();
  record.clear_caught_up_us();
  record.clear_last_step();
  record.clear_paused_us();
  record.clear_pauses();
}

}  // namespace rallypoint::rendezvous
