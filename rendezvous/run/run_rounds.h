// RunRounds: the transitions of a run, whose diagram is in run.h. It begins and breaks rounds, and closes
// and reopens the run. In each transition it tells the other parts, in a fixed order.
//
// It alone writes these fields of v1::Run: state, last_round, attempt, broken, closed_by and succeeded.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <string>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_agents.h"
#include "rendezvous/run/run_budget.h"
#include "rendezvous/run/run_causes.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_deadlines.h"
#include "rendezvous/run/run_holds.h"
#include "rendezvous/run/run_interruptions.h"
#include "rendezvous/run/run_newcomers.h"
#include "rendezvous/run/run_saves.h"
#include "rendezvous/run/run_seating.h"
#include "rendezvous/run/run_verdicts.h"

namespace rallypoint::rendezvous {

class RunRounds {
 public:
  RunRounds(v1::Run& row, Roster& roster, RunContext& context, NewestRound& round, RunDeadlines& deadlines,
            RunAgents& agents, RunBudget& budget, RunVerdicts& verdicts, RunCauses& causes,
            RunSeating& seating, RunNewcomers& newcomers, RunPlannedSaves& saves,
            RunInterruptions& interruptions, RunHolds& holds)
      : row_(row),
        roster_(roster),
        context_(context),
        round_(round),
        deadlines_(deadlines),
        agents_(agents),
        budget_(budget),
        verdicts_(verdicts),
        causes_(causes),
        seating_(seating),
        newcomers_(newcomers),
        saves_(saves),
        interruptions_(interruptions),
        holds_(holds) {}

  /// FORMING -> RUNNING.
  void start_round();
  /// FORMING -> RUNNING, with the interrupted round.
  void resume_round();
  /// RUNNING -> FORMING.
  void break_round(const RoundBreak& end);
  /// FORMING or RUNNING -> CLOSED.
  void close_run(const std::string& by, const std::string& cause, bool succeeded);
  /// Closes the run as failed, by its own decision.
  void give_up(const std::string& cause);
  /// CLOSED -> FORMING.
  void reopen();
  /// Removes the node's agent. If it had a seat, its round breaks. A challenger takes its place.
  void remove_agent(NodeRecord& record, Code code, const std::string& reason, Departure departure);
  /// Removes the node's agent, and any challenger, because the agent `node` takes the name over.
  void evict_for(NodeRecord& record, const v1::Node& node);
  /// A seated agent has asked for the next round.
  void break_round_on_request(NodeRecord& record);
  /// Takes a report that has `failure`. It breaks the running round, or may replace the cause of the broken
  /// one.
  void weigh_failure(NodeRecord& record, const SeatInRound& place, const v1::FailRequest& request);
  /// Takes a report without `failure`. The first one is the root cause, and later ones are its consequences.
  void take_plain_failure(NodeRecord& record, const std::string& reason);
  /// Breaks the running round, because its workers hang. `reason` says which limit has passed.
  void end_hang(const v1::Verdict& verdict, const std::string& reason);

 private:
  void change_state(v1::RunState to);
  uint64_t begin_attempt();
  void end_attempt();

  v1::Run& row_;
  Roster& roster_;
  RunContext& context_;
  NewestRound& round_;
  RunDeadlines& deadlines_;
  RunAgents& agents_;
  RunBudget& budget_;
  RunVerdicts& verdicts_;
  RunCauses& causes_;
  RunSeating& seating_;
  RunNewcomers& newcomers_;
  RunPlannedSaves& saves_;
  RunInterruptions& interruptions_;
  RunHolds& holds_;
};

}  // namespace rallypoint::rendezvous
