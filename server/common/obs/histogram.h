// Histogram: how often something took how long, in buckets that double, as Prometheus wants them. Written by any thread,
// read by any other; a reader may see one time more in one bucket than in the sum.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <bit>
#include <cstddef>
#include <cstdint>

#include "raft/base/units.h"

namespace rallypoint::server {

class Histogram {
 public:
  /// Bounds from 100 us to 6.5 s; one more bucket for what took longer.
  static constexpr size_t kBounds = 17;
  static constexpr Duration bound(size_t bucket) { return Duration::micros(int64_t{100} << bucket); }
  /// The first bucket whose bound is not below `time`.
  static size_t bucket_of(Duration time) {
    const auto hundreds = static_cast<uint64_t>(std::max<int64_t>(time.us - 1, 0)) / 100;
    return std::min<size_t>(static_cast<size_t>(std::bit_width(hundreds)), kBounds);
  }

  /// Plain numbers: a copy, or one thread's own.
  struct Picture {
    std::array<uint64_t, kBounds + 1> counts{};  ///< of each bucket alone
    uint64_t sum_us = 0;
    void add(Duration time) {
      ++counts[bucket_of(time)];
      sum_us += static_cast<uint64_t>(std::max<int64_t>(time.us, 0));
    }
    [[nodiscard]] uint64_t count() const {
      uint64_t all = 0;
      for (const uint64_t some : counts) all += some;
      return all;
    }
  };

  void add(Duration time) {
    counts_[bucket_of(time)].fetch_add(1, std::memory_order_relaxed);
    sum_us_.fetch_add(static_cast<uint64_t>(std::max<int64_t>(time.us, 0)), std::memory_order_relaxed);
  }
  [[nodiscard]] Picture picture() const {
    Picture picture;
    for (size_t i = 0; i < counts_.size(); ++i) picture.counts[i] = counts_[i].load(std::memory_order_relaxed);
    picture.sum_us = sum_us_.load(std::memory_order_relaxed);
    return picture;
  }

 private:
  std::array<std::atomic<uint64_t>, kBounds + 1> counts_{};
  std::atomic<uint64_t> sum_us_{0};
};

/// Of what has failed, and of what has succeeded.
using HistogramsBySuccess = std::array<Histogram, 2>;

}  // namespace rallypoint::server
