#include "server/calls/proposal_window.h"

#include <algorithm>
#include <utility>

namespace rallypoint::server {
namespace {

/// The writes of the other members count for this much of the rate. So a member with a small share gets a
/// larger one, until all busy members have the same.
constexpr double kOtherMembersWeight = 0.25;
constexpr Duration kAdvancingFor = Duration::seconds(1);
/// If one write fills the window and takes longer, a second one would delay renewals too much.
constexpr Duration kLoneWriteDelayMax = Duration::millis(500);

}  // namespace

double ProposalWindow::target_seconds() const {
  return static_cast<double>(std::max(kTargetDelay.us, 2 * fixed_delay_.value_or(Duration()).us)) / 1e6;
}

uint64_t ProposalWindow::size() const {
  return std::clamp(static_cast<uint64_t>(rate_ * target_seconds()), kSizeMin, kSizeMax);
}

bool ProposalWindow::is_advancing(Instant now) const {
  return advanced_at_ && now <= *advanced_at_ + delay_ + kAdvancingFor;
}

void ProposalWindow::add(uint64_t sequence, uint64_t cost, bool uses_reserve) {
  writes_.push_back({sequence, cost, uses_reserve});
  (uses_reserve ? reserve_used_ : used_) += cost;
}

void ProposalWindow::on_proposed(uint64_t sequence, Instant now) {
  if (timed_) return;
  timed_ = {sequence, now};
  applied_ = own_applied_ = largest_applied_ = 0;
  was_full_ = false;
}

void ProposalWindow::on_write_applied(uint64_t sequence, Instant now) {
  advanced_at_ = now;
  for (; !writes_.empty() && writes_.front().sequence <= sequence; writes_.pop_front()) {
    (writes_.front().uses_reserve ? reserve_used_ : used_) -= writes_.front().cost;
    own_applied_ += writes_.front().cost;
    largest_applied_ = std::max(largest_applied_, writes_.front().cost);
  }
  if (!timed_ || sequence < timed_->sequence) return;
  if (sequence == timed_->sequence) measure(std::max(now - timed_->proposed, Duration::micros(1)));
  timed_.reset();
}

void ProposalWindow::clear() {
  writes_.clear();
  used_ = reserve_used_ = 0;
  timed_.reset();
  slow_.reset();
}

void ProposalWindow::measure(Duration took) {
  delay_ = std::min(took, std::exchange(last_took_, took));
  applied_ = std::max(applied_, own_applied_);
  const double seconds = static_cast<double>(took.us) / 1e6;
  const auto of_others = static_cast<double>(applied_ - own_applied_);
  double rate = (static_cast<double>(own_applied_) + kOtherMembersWeight * of_others) / seconds;
  update_fixed_delay(took, rate);
  if (!was_full_ && seconds <= target_seconds()) rate = std::max(rate, kAssumedRate);
  // A burst gets its room at once, and one slow sync takes only half of it away.
  rate_ = std::max(rate, (rate_ + rate) / 2);
}

void ProposalWindow::update_fixed_delay(Duration took, double rate) {
  const bool must_shrink = rate * target_seconds() < static_cast<double>(own_applied_);
  if (!must_shrink) slow_.reset();
  const bool has_shrunk_in_vain =
      slow_ && 2 * applied_ <= slow_->applied && 4 * took.us >= 3 * slow_->took.us;
  const bool cannot_shrink = size() == kSizeMin || (size() <= largest_applied_ && took < kLoneWriteDelayMax);
  if (!fixed_delay_) {
    fixed_delay_ = took;
  } else if (has_shrunk_in_vain) {
    fixed_delay_ = std::min(delay_, slow_->took);
    slow_.reset();
    return;
  } else if (took < *fixed_delay_ || applied_ <= kSizeMin) {
    fixed_delay_->us = (fixed_delay_->us + took.us) / 2;
  } else if (was_full_ && cannot_shrink) {
    fixed_delay_->us += (took.us - fixed_delay_->us) / 8;
  } else if (was_full_ && rate < 1.25 * rate_) {
    // A lasting load hides that the delay has become shorter. If it has not, the window shrinks in vain.
    // The member with the largest share goes first, and one with a very small share goes back.
    const double share = static_cast<double>(own_applied_) / static_cast<double>(applied_);
    fixed_delay_->us -= static_cast<int64_t>(static_cast<double>(fixed_delay_->us) * (share - 0.15) / 20);
  }
  if (must_shrink && (!slow_ || applied_ > slow_->applied)) slow_ = {took, applied_};
}

}  // namespace rallypoint::server
