// Verifies a backup by restoring it without a data directory. Checksums prove only that the file holds what
// was saved. Whether a member can start from it shows when the state machine has decoded its rows.
//
// It writes no file and keeps no value of the keyspace or the worker stores. Of the keyspace it keeps only
// the keys that have a lease. The other parts, such as the v2 tree and the jobs, are in memory as rows and in
// decoded form until it returns.
//
// It blocks. Any thread may call it, but no event loop.
#pragma once

#include <functional>
#include <string>

#include "storage/backup/backup.h"

namespace rallypoint::server {

/// A storage::BackupCheck. It fails like storage::verify_backup(). In addition, DataLoss: the state can't be
/// decoded. FailedPrecondition: a later release wrote the state, or etcd's file can't be imported as it is.
Result<storage::BackupInfo> check_restorable(storage::FileSystem& fs, const std::string& path,
                                             const std::function<bool()>& is_cancelled);

/// The same for the database in etcd's folder, whose log the founders judge.
Status check_importable(storage::FileSystem& fs, const std::string& path);
/// The same for all that `snapshot restore` takes by name. It leaves a pipe unread.
/// Unavailable: there is no room to unpack it.
Status check_restore_source(storage::FileSystem& fs, const std::string& path);

}  // namespace rallypoint::server
