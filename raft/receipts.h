// Receipts show that a data directory was rolled back, as by the snapshot of a virtual machine.
//
// A directory that has acknowledged a committed entry holds it for ever, in its log or in its state. The
// leader notes the newest such entry of each member, and all members pass these notes on with heartbeats,
// vote requests and votes. So each member can prove a rollback, also after the leader has died.
//
// A member that gets a receipt for an entry that it lacks has forgotten acknowledgements, and perhaps votes.
// It ignores all messages from then on, and tells its driver (Output::is_older_copy).
#pragma once

#include <vector>

#include "raft/core_state.h"

namespace rallypoint::raft::receipts {

/// The leader notes what it and its followers have stored.
void issue(CoreState& state);
/// Keeps the newest receipt of each member, and checks this member's own.
void take(CoreState& state, const std::vector<Receipt>& receipts);
/// True if the directory has once stored a committed entry that a log which ends at `last` lacks.
[[nodiscard]] bool prove_rollback(const CoreState& state, Member member, EntryId last);

}  // namespace rallypoint::raft::receipts
