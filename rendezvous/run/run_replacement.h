// RunSuspects: the suspects of a run. A node that is blamed repeatedly gives its seat to a spare. Its state
// is in the rows of the nodes: blames, predecessor and replaced_in_round. run_replacement.cc has the rules.
//
// It writes no field of v1::Run.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/rank_assigner.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_context.h"

namespace rallypoint::rendezvous {

class RunSuspects {
 public:
  RunSuspects(const v1::Run& row, Roster& roster, const RunContext& context, const NewestRound& round)
      : row_(row), roster_(roster), context_(context), round_(round) {}

  /// The node that is blamed for the end of the newest round. Null if there is none.
  [[nodiscard]] const NodeRecord* find_blamed() const;
  /// Counts the end of the last round against its culprit. Call it when the next round begins, because the
  /// culprit can change until then.
  void count_blame();
  /// Notes who takes the rank of each suspect that loses its seat. The rows still describe the last round.
  void record_replacements(const Seating& seating);
  /// True if a spare has taken the seat of the culprit of the last broken round.
  [[nodiscard]] bool was_culprit_replaced() const;
  /// Predicts the next round for the blamed agent, which has to know before it whether to spend a restart.
  /// O(n).
  [[nodiscard]] bool will_culprit_be_replaced(Instant now) const;

 private:
  [[nodiscard]] bool was_round_healthy(Instant now) const;
  [[nodiscard]] bool does_fault_follow_rank(const NodeRecord& blamed, Instant now) const;

  const v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
};

}  // namespace rallypoint::rendezvous
