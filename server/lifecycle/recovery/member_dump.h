// Makes a snapshot from the data directory of a stopped member, so that a survivor's data can be restored
// even if the member cannot serve it.
//
// All entries of the log are applied, also those behind the stored commit index: they may have been
// acknowledged, and one of them may switch authentication on. That is done on a copy, so the member can still
// return to its cluster.
#pragma once

#include <string>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"
#include "storage/snapshot/snapshot_file.h"

namespace rallypoint::server {

/// The snapshot is written below `work_dir`, which is replaced, and which the caller removes.
/// FailedPrecondition: the member runs, has not received the cluster's data, or was found to differ from it.
Result<storage::SnapshotInfo> dump_stopped_member(storage::FileSystem& fs, const std::string& data_dir,
                                                  const std::string& work_dir);

}  // namespace rallypoint::server
