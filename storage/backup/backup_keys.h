// Reads the history of the v3 keys from a backup of any format, without building a state from it.
//
// It blocks and needs bounded memory. Any thread may call it, but no event loop.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "raft/base/status.h"
#include "storage/backup/backup.h"
#include "storage/etcd_api/mvcc.pb.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

/// A delete has only the key and `mod_revision`. A Status that it returns ends the reading.
using BackupChangeSeen = std::function<Status(const mvccpb::KeyValue& pair, bool is_delete)>;

/// Calls `seen` for each change that the backup still has, oldest first. Returns the compacted revision: the
/// changes add up to the keys of that revision and of each later one, but not to those of earlier ones.
/// `info` is what verify_backup() has returned for the file. DataLoss: a change is malformed.
Result<int64_t> read_backup_changes(FileSystem& file_system, const std::string& path, const BackupInfo& info,
                                    const BackupChangeSeen& seen);

}  // namespace rallypoint::storage
