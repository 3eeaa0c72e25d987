#include "rendezvous/job/progress.h"

#include "raft/base/check.h"
#include "raft/base/wrapping.h"

namespace rallypoint::rendezvous {

void Progress::clear() { *this = Progress(); }

const Progress::Worker* Progress::find(uint32_t rank) const {
  const auto it = workers_.find(rank);
  return it == workers_.end() ? nullptr : &it->second;
}

void Progress::report(uint32_t rank, const Worker& worker) {
  const auto [it, is_new] = workers_.try_emplace(rank);
  if (!is_new) {
    by_step_.erase({it->second.step, rank});
    unmarked_.erase({it->second.step, rank});
    by_time_.erase({it->second.since_us, rank});
    uncount(it->second.step);
  }
  it->second = worker;
  by_step_.emplace(worker.step, rank);
  if (!worker.behind && !worker.finished) unmarked_.emplace(worker.step, rank);
  if (worker.step > 0 && !worker.finished) by_time_.emplace(worker.since_us, rank);
  count(worker.step);
}

void Progress::count(int64_t step) {
  const auto it = steps_.try_emplace(step, 0).first;
  ++it->second;
  if (steps_.size() == 1) median_ = it;
  else if (step < median_->first) ++below_;
  center();
}

void Progress::uncount(int64_t step) {
  const auto it = steps_.find(step);
  RALLY_CHECK(it != steps_.end(), "step", step);
  if (step < median_->first) --below_;
  if (--it->second == 0) {
    if (it == median_) {
      if (std::next(median_) != steps_.end()) ++median_;
      else if (median_ != steps_.begin()) below_ -= (--median_)->second;
    }
    steps_.erase(it);
  }
  center();
}

/// The element at n/2 of all in order is at the median's step.
void Progress::center() {
  if (steps_.empty()) return;
  const size_t middle = by_step_.size() / 2;
  while (below_ > middle) below_ -= (--median_)->second;
  while (below_ + median_->second <= middle && std::next(median_) != steps_.end()) below_ += (median_++)->second;
}

Progress::Steps Progress::steps() const {
  Steps steps;
  if (workers_.empty()) return steps;
  steps.workers = static_cast<uint32_t>(workers_.size());
  steps.lowest = by_step_.begin()->first;
  steps.median = median();
  steps.highest = by_step_.rbegin()->first;
  steps.lowest_since_us = workers_.at(by_step_.begin()->second).since_us;
  steps.median_since_us = workers_.at(by_step_.lower_bound({steps.median, 0})->second).since_us;
  steps.highest_since_us = workers_.at(by_step_.rbegin()->second).since_us;
  if (!by_time_.empty()) steps.last_step_us = by_time_.rbegin()->first;
  return steps;
}

std::optional<uint32_t> Progress::slowest(const std::function<bool(uint32_t)>& accept) const {
  size_t tries = 64;
  for (const auto& [step, rank] : by_step_) {
    if (step >= median() || tries-- == 0) break;
    if (accept(rank)) return rank;
  }
  return std::nullopt;
}

std::vector<uint32_t> Progress::stragglers(int64_t steps) const {
  std::vector<uint32_t> found;
  const auto keeps_up = [&](int64_t step) { return wrapping_add(step, steps) > median(); };
  if (steps_.empty() || keeps_up(steps_.begin()->first)) return found;
  // The replicated rule ends at the first step of any worker that keeps up. If the sum wraps, there is none.
  const auto end = steps_.upper_bound(wrapping_subtract(median(), steps));
  const bool has_end = end != steps_.end() && keeps_up(end->first);
  for (const auto& [step, rank] : unmarked_) {
    if (has_end && step >= end->first) break;
    found.push_back(rank);
  }
  return found;
}

std::optional<Progress::Stalled> Progress::longest_stalled() const {
  if (by_time_.empty()) return std::nullopt;
  return Stalled{by_time_.begin()->second, by_time_.begin()->first};
}

std::optional<uint32_t> Progress::culprit(int64_t since_us) const {
  std::optional<uint32_t> found;
  for (const auto& [since, rank] : by_time_) {
    if (since > since_us) break;
    if (!found || workers_.at(rank).step < workers_.at(*found).step) found = rank;
  }
  return found;
}

}  // namespace rallypoint::rendezvous
