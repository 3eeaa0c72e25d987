// RunInterruptions: a round that a lost agent has broken may still go on; since cluster version 7.
//
// The cluster cannot tell dead nodes from a proxy that is away. So the round breaks at once, and the run
// looks for the next one as usual. But the attempt keeps its store and barriers until the matter is decided:
//
//   an agent is lost --> interrupted --+-- all its agents are back (Resume) -------------> the round goes on
//                                      +-- one declines, joins, leaves or has a failure -> the attempt ends
//                                      +-- another round begins, or the run closes ------> the attempt ends
//
// An agent that has kept its contact declines as soon as it hears of the loss.
//
// It alone writes these fields of v1::Run: interrupted_attempt and interrupted_us.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_agents.h"
#include "rendezvous/run/run_budget.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_deadlines.h"

namespace rallypoint::rendezvous {

class RunInterruptions {
 public:
  RunInterruptions(v1::Run& row, Roster& roster, const RunContext& context, const NewestRound& round,
                   RunDeadlines& deadlines, RunAgents& agents, RunBudget& budget)
      : row_(row),
        roster_(roster),
        context_(context),
        round_(round),
        deadlines_(deadlines),
        agents_(agents),
        budget_(budget) {}

  [[nodiscard]] bool is_interrupted() const { return row_.interrupted_attempt() != 0; }
  /// Call it before a lost agent is removed. It interrupts the running round if all its agents can resume.
  void note_loss(NodeRecord& record);
  /// The node's workers will not continue. Ends the interruption if the round needs them.
  void note_stop(const NodeRecord& record);
  /// Gives the agent its seat back, or ends the interruption if it declines.
  AfterEvent take_return(const v1::ResumeRequest& request);
  /// Ends an interruption that has lasted kInterruptionMax.
  void end_if_overdue();
  /// Waits while the round is interrupted.
  [[nodiscard]] Answer ask_resume(const v1::ResumeRequest& request) const;
  /// True if the round can go on now.
  [[nodiscard]] bool are_all_back() const { return is_interrupted() && roster_.counts().awaited == 0; }
  /// Undoes what the break has done to the nodes and the budget. Requires are_all_back(). O(n log n).
  void undo_break();
  /// Ends the interrupted attempt, if there is one. It wakes no call, so a downgrade may use it.
  void end_interruption();

 private:
  void forget_returns();
  /// Null unless the interrupted round needs this agent.
  [[nodiscard]] NodeRecord* find_needed(const v1::ResumeRequest& request) const;

  v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
  RunDeadlines& deadlines_;
  RunAgents& agents_;
  RunBudget& budget_;
};

}  // namespace rallypoint::rendezvous
