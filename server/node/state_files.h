// Prepares the engine's files as a snapshot for a follower (storage/snapshot/file_set.h).
#pragma once

#include <functional>
#include <string>

#include "raft/types.h"
#include "storage/engine/engine.h"

namespace rallypoint::server {

/// Makes `folder` a copy of the state, of hard links, and returns what that state has applied. It reads and
/// checks the whole copy, so that no follower gets damaged data. It takes long, and the writer goes on
/// meanwhile. Requires a RocksEngine. Cancelled: `is_cancelled`, which is asked often, has returned true.
Result<raft::SnapshotMeta> link_state_files(storage::Engine& engine, const std::string& folder,
                                            const std::function<bool()>& is_cancelled);

}  // namespace rallypoint::server
