// Reads a folder with an engine's files, which a leader sends as a snapshot (storage/snapshot/file_set.h).
#pragma once

#include <functional>
#include <string>

#include "raft/types.h"
#include "storage/engine/engine.h"

namespace rallypoint::server {

/// Returns what the state in `folder` has applied. With `verifies`, it first reads and checks all of it,
/// which takes long. Cancelled: `is_cancelled`, which is asked often, has returned true.
Result<raft::SnapshotMeta> read_state_files(const storage::EngineOpener& open_read_only,
                                            const std::string& folder, bool verifies,
                                            const std::function<bool()>& is_cancelled);

}  // namespace rallypoint::server
