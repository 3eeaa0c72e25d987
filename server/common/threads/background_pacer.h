// BackgroundPacer: makes a background thread sleep between slices of its work while clients are active.
// A low priority is not enough: a thread that never sleeps delays the wake-ups of the event loops by
// milliseconds, and it competes with the log for the disk.
//
// The thread keeps a BackgroundPacer on its stack, and the work calls step() often.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <thread>

#include "server/common/threads/slice_pacer.h"

namespace rallypoint::server {

class BackgroundPacer {
 public:
  /// `activity` is a counter that another thread changes while it serves clients.
  explicit BackgroundPacer(const std::atomic<uint64_t>& activity) : activity_(activity) {
    pacer_.observe(activity_, Instant());
    current_ = this;
  }
  ~BackgroundPacer() { current_ = nullptr; }
  BackgroundPacer(const BackgroundPacer&) = delete;
  BackgroundPacer& operator=(const BackgroundPacer&) = delete;

  /// Does nothing on a thread without a pacer, such as an event loop.
  static void step() {
    if (current_ != nullptr) current_->sleep_if_due();
  }

 private:
  static Instant now() {
    return {std::chrono::steady_clock::now().time_since_epoch() / std::chrono::microseconds(1)};
  }
  void sleep_if_due() {
    const Instant end = now();
    if (end - began_ < SlicePacer::kBurst) return;
    pacer_.observe(activity_, end);
    pacer_.ran(began_, end);
    std::this_thread::sleep_for(std::chrono::microseconds((pacer_.paused_until() - end).us));
    began_ = now();
  }

  static inline thread_local BackgroundPacer* current_ = nullptr;
  const std::atomic<uint64_t>& activity_;
  SlicePacer pacer_;
  Instant began_ = now();
};

}  // namespace rallypoint::server
