// Handler, leader: what to do when its own disk does not finish a write.
//
// The followers can commit without that disk, but the leader applies nothing, so it answers no client and
// ends no lease. Another leader helps only if the other disks are much faster. So the leader keeps measuring
// how long a majority without itself takes to store an entry. By the age of its oldest write:
//
//   age                      the others are much faster     they are slow too, or are no majority
//   silence_ticks()          it transfers leadership        it goes on
//   disk_stall_ticks         it steps down                  it goes on
//   3 * disk_stall_ticks                                    it steps down
//
// The last row makes health probes fail, and frees followers that could elect a member which this leader
// cannot reach.
#pragma once

#include "raft/core_state.h"

namespace rallypoint::raft::leader_disk {

/// The leader has appended an entry.
void on_appended(CoreState& state);
/// May start a transfer or end the leadership.
void on_tick(CoreState& state);

}  // namespace rallypoint::raft::leader_disk
