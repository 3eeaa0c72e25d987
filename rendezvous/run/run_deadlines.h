// RunDeadlines: how long a run waits: for more nodes (the last call), for the agents of a broken round, and
// for any agent at all. It also computes when the run must settle next, from its own times and those of the
// other parts. Roster orders the deadlines of the nodes.
//
// It alone writes these fields of v1::Run: last_call_us, short_call_us, rejoin_until_us, empty_since_us,
// hold_ended_us and check_us.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "raft/base/liveness.h"
#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_context.h"

namespace rallypoint::rendezvous {

/// How long an agent may be silent, and how long it may take to reconnect. A seated agent relies on the
/// times of its round, so shorter times apply only from the next round on.
struct AgentTimeouts {
  int64_t heartbeat_ms = 0, reconnect_ms = 0;
  int64_t unreported_ms = silent_ms();  ///< replaces silent_ms() if the agent's member does not report
  /// Includes the time that an agent needs to find out that its connection is dead.
  [[nodiscard]] int64_t silent_ms() const { return liveness::silence_limit_ms(heartbeat_ms, reconnect_ms); }
};

class RunDeadlines {
 public:
  RunDeadlines(v1::Run& row, const Roster& roster, const RunContext& context, const NewestRound& round)
      : row_(row), roster_(roster), context_(context), round_(round) {}

  /// The earliest deadline of the run and its nodes, in cluster time; 0 = none.
  [[nodiscard]] int64_t next_deadline() const;
  /// When a forming run stops waiting for more nodes; 0 = it has too few.
  [[nodiscard]] int64_t last_call_end_us() const;
  /// The times that apply to the node's agent now.
  [[nodiscard]] AgentTimeouts timeouts(const v1::Member& record) const;
  /// True if the run is open and has neither an agent nor a hold.
  [[nodiscard]] bool is_empty() const;
  /// The last call runs while a forming run has at least min_nodes.
  void update_last_call();
  /// Starts the time in which the agents of the round that has just broken may rejoin.
  void begin_rejoin();
  /// Lets that time last at least until `until_us`.
  void extend_rejoin(int64_t until_us);
  /// Gives the seated agents some time to rejoin, and starts the join timeouts again.
  void note_hold_end();
  /// No join timeout counts from before this time, because the run has made its agents wait; 0 = none.
  [[nodiscard]] int64_t waits_excused_until_us() const;
  /// When the node's wait for a round times out; 0 = it has no timeout now.
  [[nodiscard]] int64_t join_deadline(const NodeRecord& record) const;
  /// Ends the last call and the time to rejoin, because the state of the run changes.
  void end_waits();
  /// Notes since when the run is empty. Returns the cause with which it must close if that has lasted too
  /// long.
  [[nodiscard]] std::optional<std::string> track_abandonment();
  /// Computes when the run must settle again. It is the last step of settling.
  void schedule_check();
  /// Makes the run settle at this time. A downgrade needs that, because it changes rows outside of events.
  void check_at(int64_t time_us);
  /// Makes an open run settle at once, after a downgrade has changed its nodes.
  void check_at_once();
  /// For a downgrade to cluster version 1 or 2.
  void drop_short_call();
  /// For a downgrade to cluster version 6 or lower.
  void drop_hold_end() { row_.clear_hold_ended_us(); }

 private:
  void shorten_last_call();
  [[nodiscard]] int64_t next_check_us() const;

  v1::Run& row_;
  const Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
};

}  // namespace rallypoint::rendezvous
