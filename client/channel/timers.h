// The time of a channel and of all that is built on it: one clock, and timers on the channel's loop.
//
// system_timers() is the machine's. A test hands in its own (tests/client/support/test_time.h) and moves the
// time itself.
#pragma once

#include <functional>
#include <memory>

#include "raft/base/units.h"

namespace boost::asio {
class io_context;
}

namespace rallypoint::client {

/// One timer. Touched by its loop's thread only.
class Timer {
 public:
  /// Cancels it.
  virtual ~Timer() = default;
  /// Calls `due` once from the loop, at `at` or later, unless the timer is set again or cancelled before
  /// that.
  virtual void set(Instant at, std::function<void()> due) = 0;
  virtual void cancel() = 0;
};

/// Thread-safe.
class Timers {
 public:
  virtual ~Timers() = default;
  /// Never runs backwards.
  [[nodiscard]] virtual Instant now() const = 0;
  /// The loop must outlive the timer.
  virtual std::unique_ptr<Timer> make(boost::asio::io_context& loop) = 0;
};

/// Its clock also counts the time in which the machine slept.
Timers& system_timers();

}  // namespace rallypoint::client
