// LoggedCommands: which commands the present leader has appended that this member has not applied yet. A
// leader never removes entries from its log (Raft's Leader Append-Only property). So such a command can be
// lost only by a leader change, and proposing it again before that only makes the log longer.
//
// A member asks before it repeats a proposal. The leader also checks what followers forward, because a
// follower that is behind, or of an older release, repeats commands that have arrived.
//
// The log is read only when a command is repeated, and each entry at most once. Owned by the node loop,
// single-threaded.
#pragma once

#include <compare>
#include <cstdint>
#include <deque>
#include <map>
#include <set>
#include <utility>
#include <vector>

#include "raft/core.h"

namespace rallypoint::server {

class StateMachine;

/// Identifies a command (server/state/sessions.h).
struct CommandId {
  uint64_t node = 0;
  uint64_t incarnation = 0;  ///< 0 = the command belongs to no session
  uint64_t sequence = 0;
  auto operator<=>(const CommandId&) const = default;
};

class LoggedCommands {
 public:
  /// True if the command is in an entry of the present term after `applied`.
  bool contains(const CommandId& id, const raft::Core& core, Index applied);
  /// Removes the commands that the leader has appended or applied, and second copies within `forwarded`.
  void remove_repeated(std::vector<Bytes>& forwarded, const raft::Core& core, const StateMachine& machine);
  /// Frees what is known about entries up to `applied`.
  void forget_applied(Index applied);

 private:
  Term term_;      ///< of all entries in ids_
  Index read_to_;  ///< the last entry that was read in this term
  std::set<CommandId> ids_;
  std::deque<std::pair<Index, CommandId>> in_order_;  ///< the same as ids_, by entry
  std::map<uint64_t, CommandId> newest_forwarded_;    ///< by member; a higher id is not repeated
};

}  // namespace rallypoint::server
