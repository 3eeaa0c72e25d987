// RunNewcomers: the nodes that wait while a round runs. It turns spares into newcomers when there is room,
// and tells the seated agents that the job should grow.
//
// It alone writes these fields of v1::Run: announced_newcomers, announced_deferred and resize_until_us.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <string>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_context.h"

namespace rallypoint::rendezvous {

class RunNewcomers {
 public:
  RunNewcomers(v1::Run& row, Roster& roster, RunContext& context, const NewestRound& round)
      : row_(row), roster_(roster), context_(context), round_(round) {}

  /// A spare becomes a newcomer when there is room for it.
  void promote_spares();
  /// True if nodes wait for which the running round should make room.
  [[nodiscard]] bool has_newcomers() const;
  /// True if nodes may be stopping their workers because they heard of newcomers.
  [[nodiscard]] bool is_resizing() const;
  /// The cause of a round that ends for newcomers. O(n).
  [[nodiscard]] std::string resize_cause() const;
  /// Tells the seated agents whether newcomers wait, and whether a checkpoint defers the resize. None are
  /// announced while `is_round_ending`: a save and a node that was told to stop end the round in their own
  /// time.
  void announce_newcomers(bool is_round_ending);
  /// Forgets what was announced, because the state of the run changes.
  void end_announcement();
  /// For a downgrade to cluster version 1 or 2.
  void drop_resize();

 private:
  v1::Run& row_;
  Roster& roster_;
  RunContext& context_;
  const NewestRound& round_;
};

}  // namespace rallypoint::rendezvous
