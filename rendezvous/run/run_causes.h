// RunCauses: why the newest round has ended, and which node is the culprit. A cause may be provisional, and
// a more certain one then replaces it. run_causes.cc has the rules.
//
// It alone writes these fields of v1::Run: cause, culprit, cause_doubt, cause_final_us, ended_round,
// ended_kind, ended_cause and ended_culprit.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_budget.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_deadlines.h"
#include "rendezvous/run/run_verdicts.h"

namespace rallypoint::rendezvous {

/// How an agent has gone. Only kLost is a failure. kStoppedFirst: see v1::LeaveRequest.
enum class Departure : uint8_t { kLost, kLeft, kStoppedFirst };

class RunCauses {
 public:
  /// v1::Run.cause_doubt: a cause with a smaller number replaces one with a larger number.
  enum Doubt : uint32_t { kLost = 0, kWorkerFailed = 1, kAsked = 2 };

  RunCauses(v1::Run& row, Roster& roster, const RunContext& context, const NewestRound& round,
            RunDeadlines& deadlines, RunBudget& budget, RunVerdicts& verdicts)
      : row_(row),
        roster_(roster),
        context_(context),
        round_(round),
        deadlines_(deadlines),
        budget_(budget),
        verdicts_(verdicts) {}

  /// Records why the round has just broken. The cause is final unless mark_cause_provisional() follows.
  void record_break(const RoundBreak& end);
  /// Marks the cause of the round that has just broken as provisional. `reporter` was seated in that round.
  void mark_cause_provisional(Doubt doubt, const NodeRecord& reporter);
  /// True if this failure explains the end of the broken round better than its present cause.
  [[nodiscard]] bool is_better_cause(const v1::FailRequest& request, int64_t raised_us) const;
  /// Makes a better report the cause of the broken round. `reporter` has sent it.
  void adopt_finding(NodeRecord& reporter, const FailureFinding& finding);
  /// A worker of the broken round has failed, and its agent gave no details. That is the cause only if no
  /// failure is known yet.
  void note_plain_failure(NodeRecord& record, const std::string& reason);
  /// An agent is gone without breaking a round. If it had a seat in the broken round, it may be the root
  /// cause.
  void note_departure(NodeRecord& record, const std::string& cause, Departure departure, bool had_seat);
  /// Makes a provisional cause final if no better one can come any more. Returns whether it did.
  bool finalize_if_due();
  /// For a cause that has just become final. Returns the cause with which the run must close if the culprit
  /// has finished too early, and too few nodes remain.
  [[nodiscard]] std::optional<std::string> check_early_exit() const;
  /// True if the agent that waits for the final cause has not rejoined yet.
  [[nodiscard]] bool is_culprit_seated() const;
  /// Ends the wait for a better cause without waking anyone: the state of the run changes, or the version has
  /// no such wait.
  void end_provisional();
  /// Records why the run is closed. The culprit stays.
  void record_close(const std::string& cause);
  /// Clears the cause and the culprit, because a round begins or the run is reopened.
  void clear_cause();
  /// Forgets the end of the last broken round, with its verdict.
  void clear_end();

 private:
  bool set_root_cause(const NodeRecord& record, const std::string& reason, Doubt doubt);
  void replace_cause(const std::string& culprit, const std::string& reason, Doubt doubt);
  void record_end(v1::RoundEnd::Kind kind);
  void finalize_cause();
  void reconsider_cause(NodeRecord& record, const std::string& cause, Departure departure);

  v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
  RunDeadlines& deadlines_;
  RunBudget& budget_;
  RunVerdicts& verdicts_;
};

}  // namespace rallypoint::rendezvous
