// WorkTimer measures how long each write takes to apply and each range to execute, and logs the slow writes.
//
// The state machine and the requests have no clock. They only announce their steps, and no time flows back
// into what they do. For the state machine this class stands in front of the real ApplyGuard, which costs one
// reading of the clock for each command.
//
// Node owns it, and only the node loop uses it. Simulations have none.
#pragma once

#include <memory>
#include <string_view>

#include "server/common/obs/slow_log.h"
#include "server/common/obs/work_times.h"
#include "server/common/system/clock.h"
#include "server/coordination/calls/proposals.h"
#include "server/node/requests/long_reads.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class WorkTimer final : public ApplyGuard, public RangeObserver {
 public:
  /// All must outlive the timer.
  WorkTimer(NodeId self, ApplyGuard& guard, SlowLog& slow_log, const Clock& clock)
      : self_(self), guard_(guard), slow_log_(slow_log), clock_(clock) {}

  /// What the next entries are applied to.
  struct Batch {
    const StateMachine* machine = nullptr;
    const Effects* effects = nullptr;
    Proposals* proposals = nullptr;
  };
  /// Must be called before the state machine applies entries.
  void begin_batch(Batch batch) { batch_ = batch; }
  void tick(Instant now) { slow_log_.tick(now); }
  [[nodiscard]] std::shared_ptr<const WorkTimes> times() const { return times_; }

  bool begin(Index entry, uint32_t step, std::string_view command) override;
  void end() override;
  void pause() override { guard_.pause(); }
  void go_on() override { guard_.go_on(); }
  [[nodiscard]] bool refuses(uint32_t kind, std::string_view request) const override {
    return guard_.refuses(kind, request);
  }

  [[nodiscard]] Instant begin_range() const override { return clock_.monotonic(); }
  void end_range(Instant began, bool is_ok) override {
    times_->ranges[is_ok].add(clock_.monotonic() - began);
  }

 private:
  void end_command(Instant now);
  void log_slow_command(size_t labels, const Effects::Answer& answer, Instant now);

  const NodeId self_;
  ApplyGuard& guard_;
  SlowLog& slow_log_;
  const Clock& clock_;
  const std::shared_ptr<WorkTimes> times_ = std::make_shared<WorkTimes>();
  Batch batch_;
  std::string_view command_;  ///< empty unless one is being applied
  Instant began_;
  size_t answers_before_ = 0;
};

}  // namespace rallypoint::server
