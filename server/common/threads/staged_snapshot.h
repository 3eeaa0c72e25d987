// The outcome of receiving a snapshot, on its way from the log loop through the snapshotter to the node loop.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/status.h"
#include "raft/types.h"

namespace rallypoint::server {

struct StagedSnapshot {
  uint64_t reception = 0;  ///< raft::SnapshotChunk::reception
  raft::SnapshotMeta meta;
  uint64_t bytes = 0;
  Status status = {};       ///< After an error the member keeps its own state.
  std::string folder = {};  ///< of an engine's files that are complete and must be verified
};

}  // namespace rallypoint::server
