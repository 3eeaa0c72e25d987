// RunBudget: how often a run and its nodes may fail. It counts failures against the restart budget, sets the
// backoff, and starts the cool-down of a node that fails often. If a limit is passed, it returns the cause,
// and its caller closes the run.
//
// It alone writes these fields of v1::Run: failures, backoff_until_us, over_budget, refill_us and
// max_rounds_without_step.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <optional>
#include <string>

#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_context.h"

namespace rallypoint::rendezvous {

class RunBudget {
 public:
  RunBudget(v1::Run& row, Roster& roster, const RunContext& context)
      : row_(row), roster_(roster), context_(context) {}

  /// Counts the end of a round as a failure, and starts the backoff.
  void count_failure();
  /// Takes the newest failure of the run back, because the end of that round was none.
  void take_back_failure();
  /// Compares the failures with the budget, after count_failure(). Returns the cause if the run must close at
  /// once.
  [[nodiscard]] std::optional<std::string> charge_failure();
  /// Returns the cause with which the run must close if the failure that exceeds the budget is final.
  [[nodiscard]] std::optional<std::string> settle_budget();
  /// Takes failures back while a round runs for a long time.
  void refill_budget();
  /// Ends the backoff and the refill, and forgets an excess, because the state of the run changes.
  void end_timers();
  /// Lets the backoff last at least until then.
  void pause_until(int64_t until_us);
  /// For a run that is reopened.
  void clear_failures();
  /// Counts a failure of the node. Too many within the flap window start its cool-down.
  void note_failure(NodeRecord& record);
  /// Takes back the node's newest failure, because it was the consequence of another one.
  void revoke_failure(NodeRecord& record);
  /// Takes the limit for rounds without a new step from a join.
  void set_step_limit(const v1::JoinRequest& request);
  /// Returns the cause with which the run must close if too many rounds made no step. Ask only when the next
  /// round is due, because agents report their last steps before they rejoin.
  [[nodiscard]] std::optional<std::string> check_step_limit() const;
  /// For a downgrade to cluster version 1 or 2.
  void drop_refill_and_excess();
  /// For a downgrade to cluster version 5 or lower. True if there was a limit.
  bool drop_step_limit();

 private:
  [[nodiscard]] std::string spent_text() const;

  v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
};

}  // namespace rallypoint::rendezvous
