// The mode `small-disks`: members with disks of 1 to 7 MiB. Each seed plays one DiskScenario, in place of the
// random faults of Nemesis. The checks of the history and of healing are those of all modes.
//
//   kFullDisks            Clients fill all disks, and then delete in all ways at once. No member may fail,
//                         and deletes with compactions must free the disks.
//   kFollowerWithoutRoom  A follower has no room for a snapshot while clients replace all data. Their writes
//                         must go on, and the follower must catch up by itself when it gets room.
//   kFlippedBit           A bit of a snapshot flips on the leader's disk or in its memory. Only a member with
//                         a damaged disk may stop, and the follower must catch up.
//   kSickFollower         Another program fills the disk of a follower, or it trails behind a slow link. It
//                         must end the calls that can go elsewhere, and renewals must go on.
#pragma once

#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

/// Runs the scheduler until the scenario of the profile has ended. Requires a cluster with a leader.
void play_disk_scenario(World& world);

}  // namespace rallypoint::node_sim
