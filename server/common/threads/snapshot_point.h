// What the core calls a snapshot, as the files name it: storage/snapshot does not know memberships.
#pragma once

#include "raft/membership.h"
#include "storage/snapshot/snapshot_file.h"

namespace rallypoint::server {

inline storage::SnapshotPoint point_of(const raft::SnapshotMeta& meta) {
  return {meta.term, meta.index, raft::encode_membership(meta.membership).to_string()};
}

}  // namespace rallypoint::server
