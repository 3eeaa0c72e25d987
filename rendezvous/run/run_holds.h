// RunHolds: agents hold the next round back while their workers still live; since cluster version 7.
//
// Like a promise, a hold is a deadline in the row of a node. But the agent relies on it to keep a rank from
// running twice. So it outlasts the loss of the agent and the closing of the run, and ends early only if the
// workers are known to be gone. Cluster time is never faster than real time, so no election shortens it.
// From cluster version 8 on, it also keeps the run from being forgotten (Run::must_be_kept()).
//
// From cluster version 9 on, two holds need no request. A closed run no longer watches its agents, so each
// seated one holds the next round until it must have frozen its workers. And workers with on_lost=peers go on
// while all their agents are cut off, so that round has no time limit until one of them is back.
//
// It alone writes v1::Run.may_run_with_peers.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <string>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_deadlines.h"

namespace rallypoint::rendezvous {

class RunHolds {
 public:
  RunHolds(v1::Run& row, Roster& roster, const RunContext& context, const NewestRound& round,
           RunDeadlines& deadlines)
      : row_(row), roster_(roster), context_(context), round_(round), deadlines_(deadlines) {}

  /// Begins or extends a hold. Fails unless the agent had a seat in the newest round and has not released it.
  Result<AfterEvent> take_hold(const v1::HoldRequest& request);
  /// The node's workers of the newest round are gone. Ends its hold, and refuses later ones for that round.
  void release(NodeRecord& record);
  /// A round has begun. O(n).
  void begin_round();
  /// The run closes, and its seated agents have not been dismissed yet. O(n).
  void hold_for_seated_agents();
  /// An agent of the newest round has ended it, or a new one has taken over, so no roll call can succeed.
  void end_roll_calls() { row_.clear_may_run_with_peers(); }
  /// Ends the node's hold if its time has passed.
  void expire_hold(NodeRecord& record);

 private:
  void end_hold(NodeRecord& record);

  v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
  RunDeadlines& deadlines_;
};

/// "node a (rank 0 writes model.pt), which holds the next round", or the same for several nodes. O(n).
/// `count` is the number of holds, and must not be 0.
std::string holders_text(const Roster::Nodes& nodes, size_t count);

}  // namespace rallypoint::rendezvous
