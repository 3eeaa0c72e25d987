#include "server/coordination/calls/proposal_window.h"

#include <algorithm>
#include <bit>
#include <utility>

namespace rallypoint::server {
namespace {

/// The writes of the other members count for this much of the rate. So a member with a small share gets a
/// larger one, until all busy members have the same.
constexpr double kOtherMembersWeight = 0.25;
constexpr Duration kAdvancingFor = Duration::seconds(1);
constexpr Duration kSaturationRemembered = Duration::seconds(60);
/// The time of a large write is not all fixed. Beyond this, a second one would delay renewals too much.
constexpr Duration kLargeWriteDelayMax = Duration::millis(250);
/// Small batches cost throughput, so a short backlog would last longer. The window has this longer target
/// until it is saturated.
constexpr double kBurstTargetSeconds = 0.12;
/// Below this size it keeps that target, because the page that each sync writes again would waste the disk.
constexpr double kEfficientSize = 96 << 10;
constexpr uint64_t kDrainedSize = 4 << 10;
/// The window is drained at most once in a second, and in so many fixed delays.
constexpr uint64_t kDrainPeriodMinUs = 1'000'000, kDelaysPerDrain = 20;

}  // namespace

double ProposalWindow::target_seconds() const {
  return static_cast<double>(std::max(kTargetDelay.us, 2 * fixed_delay_.us)) / 1e6;
}

/// With long round trips, a burst has no time for a window that must double several times.
double ProposalWindow::assumed_rate() const {
  if (saturated_at_ && *advanced_at_ < *saturated_at_ + kSaturationRemembered) return kAssumedRate;
  return kAssumedRate * std::min(target_seconds() * 1e6 / static_cast<double>(kTargetDelay.us), 10.0);
}

uint64_t ProposalWindow::size() const {
  if (is_draining_) return kDrainedSize;
  // The first round trip counts as the fixed delay, so it must not be a long one.
  const double burst_size = light_round_trips_.empty() ? 0 : rate_ * kBurstTargetSeconds;
  const double size =
      std::max(rate_ * target_seconds(), is_saturated() ? std::min(burst_size, kEfficientSize) : burst_size);
  return std::clamp(static_cast<uint64_t>(size), kSizeMin, kSizeMax);
}

bool ProposalWindow::is_advancing(Instant now) const {
  return advanced_at_ && now <= *advanced_at_ + delay_ + kAdvancingFor;
}

void ProposalWindow::add(uint64_t sequence, uint64_t cost, bool uses_reserve) {
  writes_.push_back({sequence, cost, uses_reserve});
  (uses_reserve ? reserve_used_ : used_) += cost;
  if (!uses_reserve) last_cost_ = cost;
}

void ProposalWindow::on_proposed(uint64_t sequence, Instant now) {
  if (timed_) return;
  timed_ = {sequence, now, is_draining_ && used_ < kDrainedSize + last_cost_};
  applied_ = own_applied_ = 0;
  was_full_ = false;
}

void ProposalWindow::on_entry_applied(uint64_t cost, Instant cluster_time) {
  applied_ += cost;
  // Powers of two make the periods of all members end together, even if their lengths differ.
  const auto period = static_cast<int64_t>(
      std::bit_ceil(std::max(kDrainPeriodMinUs, kDelaysPerDrain * static_cast<uint64_t>(fixed_delay_.us))));
  const Instant before = std::exchange(cluster_time_, cluster_time);
  // After a quiet time, the cluster time jumps with the first entry of a burst.
  if (full_round_trips_ >= 2 && before.us / period != cluster_time.us / period) is_draining_ = true;
}

void ProposalWindow::on_write_applied(uint64_t sequence, Instant now) {
  advanced_at_ = now;
  for (; !writes_.empty() && writes_.front().sequence <= sequence; writes_.pop_front()) {
    (writes_.front().uses_reserve ? reserve_used_ : used_) -= writes_.front().cost;
    own_applied_ += writes_.front().cost;
  }
  if (!timed_) return;
  if (sequence < timed_->sequence) {
    // A window that is far too large must not be filled again before its round trip has ended.
    const double seconds = static_cast<double>((now - timed_->proposed).us) / 1e6;
    if (!timed_->is_drained && seconds > 4 * target_seconds())
      rate_ = std::min(rate_, 4 * static_cast<double>(applied_) / seconds);
    return;
  }
  if (sequence == timed_->sequence) measure(std::max(now - timed_->proposed, Duration::micros(1)));
  timed_.reset();
}

void ProposalWindow::clear() {
  writes_.clear();
  used_ = reserve_used_ = 0;
  timed_.reset();
}

void ProposalWindow::measure(Duration took) {
  delay_ = std::min(took, std::exchange(last_took_, took));
  applied_ = std::max(applied_, own_applied_);
  const double seconds = static_cast<double>(took.us) / 1e6;
  const auto of_others = static_cast<double>(applied_ - own_applied_);
  double rate = (static_cast<double>(own_applied_) + kOtherMembersWeight * of_others) / seconds;
  full_round_trips_ =
      was_full_ ? std::min(full_round_trips_ + 1, 4 * kSaturatedRoundTrips) : full_round_trips_ * 7 / 8;
  if (is_saturated()) saturated_at_ = advanced_at_;
  const bool was_draining = is_draining_;
  // With five members, the drained windows of the others hold about four times as much.
  const bool is_light = applied_ <= kSizeMin + (timed_->is_drained ? 5 * own_applied_ : 0);
  const bool is_sample = is_light && (timed_->is_drained || !is_saturated());
  if (is_sample || took < fixed_delay_ || light_round_trips_.empty()) update_fixed_delay(took);
  if (timed_->is_drained) {
    // A longer delay must be seen several times, because one sync may be slow by chance.
    const bool is_expected =
        is_light && (is_saturated() || 2 * took.us <= std::max(kTargetDelay.us, 3 * fixed_delay_.us));
    is_draining_ = !is_expected && ++drained_round_trips_ <= kLightRoundTrips;
    if (!is_draining_) drained_round_trips_ = 0;
  }
  if (was_draining) return;
  if (!was_full_ && seconds <= target_seconds()) rate = std::max(rate, assumed_rate());
  // A burst gets its room at once, and one slow sync takes only a part of it away.
  rate_ = std::clamp((rate_ + rate) / 2, rate, 4 * rate);
}

void ProposalWindow::update_fixed_delay(Duration took) {
  if (timed_->is_drained && own_applied_ > 4 * kSizeMin)
    took = std::min(took, std::max(fixed_delay_, kLargeWriteDelayMax));
  light_round_trips_.push_back(took);
  // A saturated disk has slow phases of some seconds, in which a larger window would only add delay.
  while (light_round_trips_.size() > (is_saturated() ? 2 : 1) * kLightRoundTrips)
    light_round_trips_.pop_front();
  fixed_delay_ = std::ranges::min(light_round_trips_);
}

}  // namespace rallypoint::server
