// Makes a state that another cluster has written the beginning of a new one, after a restore or for
// `rallypoint recover`. The file `identity` records each step first, and each can be repeated after a crash.
#pragma once

#include <string>
#include <vector>

#include "server/lifecycle/directory/bootstrap.h"

namespace rallypoint::server {

/// What StateMachine::founding() says in such a cluster. `directory` is that of its first voter.
constexpr uint64_t founding_of_restored(DirectoryId directory) {
  return directory.value() | 1;
}

/// Deletes the former members with their sessions and alarms, and flushes the engine.
Status replace_members(storage::Engine& engine, const raft::Membership& membership);

/// Also applies the entries behind the commit index, because they may have been acknowledged.
Status apply_whole_log(StateMachine& machine, const std::vector<raft::Entry>& entries);

/// Applies the survivor's whole log, and returns the identity with which begin_log() goes on. The other
/// members stay in the cluster as learners, which vote when they have caught up. A drill forgets them, and
/// the cluster that it was made from. `request` is the identity that says is_recovering.
Result<pb::Identity> recover_state(Bootstrapped survivor, const pb::Identity& request, uint64_t cluster_id,
                                   DirectoryId directory);

/// Begins the log behind the state, and makes the directory a member's. `file` must have the restored data,
/// the ids and the first membership.
Status begin_log(storage::FileSystem& fs, const std::string& dir, pb::Identity file, const Storage& storage);

}  // namespace rallypoint::server
