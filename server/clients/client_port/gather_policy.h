// GatherPolicy decides when one thread serves all net loops in rounds
// (server/clients/client_port/loop_group.h).
//
// A round costs one wake-up, and so does a call on a loop with its own thread. So rounds pay while they
// answer at least one call each. A few callers would lose more in the pauses than the member saves, and a
// thread that is nearly full would limit the rate. Only a try shows all this, so failed tries become rarer.
//
// Pure. One thread at a time may use it.
#pragma once

#include <algorithm>
#include <cstddef>

#include "raft/base/units.h"

namespace rallypoint::server {

class GatherPolicy {
 public:
  /// The rounds are judged after each period of this length.
  static constexpr Duration kPeriod = Duration::millis(20);
  /// One round of each period must answer this many calls, which proves that many callers are active.
  static constexpr size_t kCallersMin = 4;
  /// The thread is full if it has worked for two thirds of the period so far, and for at least this long.
  static constexpr Duration kFullAfter = Duration::millis(3);
  /// The wait for the next try doubles up to this.
  static constexpr Duration kRetryMax = Duration::seconds(1);

  /// `cpu` is the CPU time of the thread that makes the rounds.
  void begin(Instant now, Duration cpu) { period_ = {now, cpu}; }

  /// Returns false if each loop must go back to its own thread until next_try().
  bool after_round(size_t answers, Instant now, Duration cpu) {
    ++period_.rounds;
    period_.answers += answers;
    period_.answers_max = std::max(period_.answers_max, answers);
    const Duration elapsed = now - period_.began, worked = Duration::micros(cpu.us - period_.cpu.us);
    const bool is_full = worked >= kFullAfter && worked.us * 3 > elapsed.us * 2;
    if (!is_full && elapsed < kPeriod) return true;
    if (!is_full && period_.answers >= period_.rounds && period_.answers_max >= kCallersMin) {
      retry_after_ = {};
      begin(now, cpu);
      return true;
    }
    next_try_ = now + retry_after_;
    retry_after_ = std::clamp(Duration::micros(2 * retry_after_.us), kPeriod, kRetryMax);
    return false;
  }
  [[nodiscard]] Instant next_try() const { return next_try_; }

 private:
  struct Period {
    Instant began;
    Duration cpu;
    size_t rounds = 0, answers = 0, answers_max = 0;
  };
  Period period_;
  Duration retry_after_;
  Instant next_try_;
};

}  // namespace rallypoint::server
