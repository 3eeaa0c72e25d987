#include "client/channel/dial_plan.h"

#include <algorithm>

#include "raft/base/liveness.h"

namespace rallypoint::client {

Duration retry_pause(size_t failures, Random& random) {
  constexpr uint64_t kFirstUs = 20'000, kLongestUs = 1'000'000;
  const uint64_t pause_us = std::min(kFirstUs << std::min<size_t>(failures - 1, 10), kLongestUs);
  return Duration::micros(static_cast<int64_t>(random.between(pause_us / 2, pause_us)));
}

std::optional<size_t> DialPlan::take(Instant now) {
  if (now < not_before_) return std::nullopt;
  for (size_t step = 0; step < endpoints_.size(); ++step) {
    const size_t index = (next_ + step) % endpoints_.size();
    Attempts& attempts = endpoints_[index];
    if (attempts.is_pending || avoided_ == index || now < attempts.retry_at) continue;
    attempts.is_pending = true;
    next_ = index + 1;
    not_before_ = now + liveness::kDialDelay;
    return index;
  }
  return std::nullopt;
}

std::optional<Instant> DialPlan::next_time() const {
  std::optional<Instant> first;
  for (size_t index = 0; index < endpoints_.size(); ++index) {
    const Attempts& attempts = endpoints_[index];
    const Instant at = std::max(attempts.retry_at, not_before_);
    if (!attempts.is_pending && avoided_ != index && (!first || at < *first)) first = at;
  }
  return first;
}

void DialPlan::failed(size_t endpoint, Instant now, Random& random) {
  Attempts& attempts = endpoints_[endpoint];
  attempts.is_pending = false;
  if (pause_end_ <= now) pause_end_ = now + retry_pause(++pauses_, random);
  attempts.retry_at = pause_end_;
  avoided_.reset();
  not_before_ = {};
}

void DialPlan::succeeded(size_t endpoint) {
  *this = DialPlan(endpoints_.size());
  next_ = endpoint + 1;
}

void DialPlan::avoid_last() {
  if (next_ != 0) avoided_ = next_ - 1;
}

void DialPlan::remove(size_t endpoint) {
  const bool was_pending = endpoints_[endpoint].is_pending;
  endpoints_.erase(endpoints_.begin() + static_cast<std::ptrdiff_t>(endpoint));
  if (was_pending) not_before_ = {};
  if (avoided_ == endpoint || endpoints_.size() == 1) avoided_.reset();
  if (avoided_ && *avoided_ > endpoint) --*avoided_;
  if (next_ > endpoint) --next_;
}

}  // namespace rallypoint::client
