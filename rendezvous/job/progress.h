// Progress: the steps that the workers of one attempt have reported, so that it is known at once who is behind the median and
// who has stood still for longest. O(log n) per report.
//
// Pure; owned by Job.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <utility>
#include <vector>

namespace rallypoint::rendezvous {

class Progress {
 public:
  struct Worker {
    int64_t step = 0;
    int64_t since_us = 0;  ///< when it came to that step
    bool behind = false;   ///< it has been called a straggler
    bool finished = false; ///< it counts for the median, but neither stalls nor straggles
  };

  void clear();
  /// Replaces what the rank said before.
  void report(uint32_t rank, const Worker& worker);
  [[nodiscard]] const Worker* find(uint32_t rank) const;
  [[nodiscard]] size_t size() const { return workers_.size(); }
  /// The upper one of two; 0 if nobody has reported.
  [[nodiscard]] int64_t median() const { return steps_.empty() ? 0 : median_->first; }
  struct Steps {
    uint32_t workers = 0;  ///< 0 = nobody has reported, and the rest is 0
    int64_t lowest = 0, median = 0, highest = 0;
    int64_t lowest_since_us = 0, median_since_us = 0, highest_since_us = 0;  ///< of one worker at that step
    int64_t last_step_us = 0;  ///< the newest since_us; 0 = nobody counts steps
  };
  [[nodiscard]] Steps steps() const;
  /// The rank with the fewest steps among those that are behind the median and accepted. It asks about the 64 slowest only.
  [[nodiscard]] std::optional<uint32_t> slowest(const std::function<bool(uint32_t)>& accept) const;
  /// Ranks that are `steps` or more behind the median and not called stragglers yet. It visits no others. Requires steps >= 0.
  [[nodiscard]] std::vector<uint32_t> stragglers(int64_t steps) const;
  /// Whose newest step is the oldest. Who has made none is not among them: perhaps it does not count steps.
  struct Stalled {
    uint32_t rank = 0;
    int64_t since_us = 0;
  };
  [[nodiscard]] std::optional<Stalled> longest_stalled() const;
  /// Of those who have stood still since `since_us` or longer, the one with the fewest steps: the others wait for it.
  [[nodiscard]] std::optional<uint32_t> culprit(int64_t since_us) const;

 private:
  void count(int64_t step);
  void uncount(int64_t step);
  void center();

  std::map<uint32_t, Worker> workers_;
  std::set<std::pair<int64_t, uint32_t>> by_step_;
  std::set<std::pair<int64_t, uint32_t>> unmarked_; ///< those of by_step_ that are neither behind nor finished
  std::set<std::pair<int64_t, uint32_t>> by_time_;  ///< of those with steps
  std::map<int64_t, size_t> steps_;                 ///< how many are at each
  std::map<int64_t, size_t>::iterator median_;
  size_t below_ = 0;                                ///< how many are below the median's step
};

}  // namespace rallypoint::rendezvous
