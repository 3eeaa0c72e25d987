// RunSeating: decides when the next round is due, and which nodes get its seats. assign_seats() chooses the
// ranks. RunSeating writes them into the rows of the nodes and into the new round.
//
// It alone writes v1::Run.rank_zero.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <memory>
#include <vector>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/rank_assigner.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_agents.h"
#include "rendezvous/run/run_causes.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_deadlines.h"
#include "rendezvous/run/run_replacement.h"

namespace rallypoint::rendezvous {

class RunSeating {
 public:
  RunSeating(v1::Run& row, Roster& roster, const RunContext& context, const NewestRound& round,
             const RunDeadlines& deadlines, RunAgents& agents, const RunCauses& causes, RunSuspects& suspects)
      : row_(row),
        roster_(roster),
        context_(context),
        round_(round),
        deadlines_(deadlines),
        agents_(agents),
        causes_(causes),
        suspects_(suspects) {}

  /// True if a forming run should begin its next round now.
  [[nodiscard]] bool is_round_due() const;
  /// Gives the seats to the nodes, and returns the new round without its attempt. Requires is_round_due().
  /// O(n log n).
  std::shared_ptr<v1::Round> seat_next_round();

 private:
  [[nodiscard]] std::vector<Candidate> list_candidates() const;
  std::shared_ptr<v1::Round> new_round(const Seating& seating);
  void leave_out_nodes(uint64_t round, Seating& seating);
  void seat_nodes(Seating seating, v1::Round& round);

  v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
  const RunDeadlines& deadlines_;
  RunAgents& agents_;
  const RunCauses& causes_;
  RunSuspects& suspects_;
};

}  // namespace rallypoint::rendezvous
