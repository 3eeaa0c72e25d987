// RunHolds: agents hold the next round back while their workers still live; since cluster version 7.
//
// Like a promise, a hold is a deadline in the row of a node. But the agent relies on it to keep a rank from
// running twice. So it outlasts the loss of the agent and the closing of the run, and ends early only if the
// workers are known to be gone. Cluster time is never faster than real time, so no election shortens it.
// From cluster version 8 on, it also keeps the run from being forgotten (Run::must_be_kept()).
//
// It writes no field of v1::Run.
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
  RunHolds(const v1::Run& row, Roster& roster, const RunContext& context, const NewestRound& round,
           RunDeadlines& deadlines)
      : row_(row), roster_(roster), context_(context), round_(round), deadlines_(deadlines) {}

  /// Begins or extends a hold. Fails unless the agent had a seat in the newest round and has not released it.
  Result<AfterEvent> take_hold(const v1::HoldRequest& request);
  /// The node's workers of the newest round are gone. Ends its hold, and refuses later ones for that round.
  void release(NodeRecord& record);
  /// Ends the node's hold if its time has passed.
  void expire_hold(NodeRecord& record);

 private:
  void end_hold(NodeRecord& record);

  const v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
  RunDeadlines& deadlines_;
};

/// "node a (rank 0 writes model.pt), which holds the next round", or the same for several nodes. O(n).
/// `count` is the number of holds, and must not be 0.
std::string holders_text(const Roster::Nodes& nodes, size_t count);

}  // namespace rallypoint::rendezvous
