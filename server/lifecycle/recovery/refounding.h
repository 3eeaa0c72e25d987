// Makes a state that another cluster has written the beginning of a new one, after a restore or for
// `rallypoint recover`. The file `identity` records each step first, and each can be repeated after a crash.
//
// The new cluster's revision jumps (storage/mvcc/revision_gaps.h). The member that founds it reads its clock
// once, and writes the time into the membership with which the log begins. Each founder with the data makes
// the jump before its node opens, so no client can come first and no election can repeat it. All other
// members get the result as a snapshot, which release 0.5.0 reads too.
#pragma once

#include <string>
#include <vector>

#include "server/lifecycle/directory/bootstrap.h"

namespace rallypoint::server {

/// What StateMachine::founding() says in such a cluster. `directory` is that of its first voter.
constexpr uint64_t founding_of_restored(DirectoryId directory) {
  return directory.value() | 1;
}

/// Deletes the former members with their sessions and alarms, makes the jump that `membership` asks for, and
/// flushes the engine. A second call with the same membership changes nothing.
Status replace_members(storage::Engine& engine, const raft::Membership& membership);

/// Notes in the first membership of a cluster that its revision jumps by this time of the wall clock.
void plan_revision_jump(raft::Membership& first, int64_t unix_us);

/// Also applies the entries behind the commit index, because they may have been acknowledged.
Status apply_whole_log(StateMachine& machine, const std::vector<raft::Entry>& entries);

/// Applies the survivor's whole log, and returns the identity with which begin_log() goes on. The other
/// members stay in the cluster as learners, which vote when they have caught up. A drill forgets them, and
/// the cluster that it was made from. `request` is the identity that says is_recovering.
Result<pb::Identity> recover_state(Bootstrapped survivor, const pb::Identity& request, uint64_t cluster_id,
                                   DirectoryId directory, int64_t unix_us);

/// Begins the log behind the state, and makes the directory a member's. `file` must have the restored data,
/// the ids and the first membership.
Status begin_log(storage::FileSystem& fs, const std::string& dir, pb::Identity file, const Storage& storage);

}  // namespace rallypoint::server
