// TestTime: a client's time in the test's hand. It stands still but for pass(), so nothing depends on how
// fast the machine is.
//
// The short pauses before another try are the exception: they are over at once, and the time jumps to their
// end. Else each test that breaks a connection would have to know when a pause begins.
#pragma once

#include "client/channel/timers.h"

namespace rallypoint::client {

/// Thread-safe, as it must be for a Client, whose loop runs on a thread of its own.
class TestTime final : public Timers {
 public:
  static constexpr Duration kPauseMost = Duration::millis(100);

  /// `run_by_test`: a loop that the test runs itself. pass() runs it meanwhile.
  explicit TestTime(boost::asio::io_context* run_by_test = nullptr);
  ~TestTime() override;

  [[nodiscard]] Instant now() const override;
  std::unique_ptr<Timer> make(boost::asio::io_context& loop) override;

  /// From one timer to the next: what one of them begins is done before the next one is due. Nothing comes
  /// from elsewhere meanwhile, so a connection does not outlive more than its keepalive at once.
  void pass(Duration time);

 private:
  class TestTimer;
  struct State;
  const std::shared_ptr<State> state_;
};

}  // namespace rallypoint::client
