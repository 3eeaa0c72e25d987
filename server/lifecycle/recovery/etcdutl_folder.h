// Restore scripts for etcd take member/ for all the data: they delete it, and move or copy that of a restore
// into its place. So our `etcdutl snapshot restore` writes such a folder beside our files
// (server/lifecycle/migration/etcd_layout.h), and server/lifecycle/recovery/etcdutl_import.h starts a member
// from it. All functions block.
#pragma once

#include <string>

#include "raft/base/status.h"
#include "server/common/config/options.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// Writes the folder where etcdutl would. `backup` is a plain file. The caller holds the directory's lock.
/// FailedPrecondition: other data is in that place.
Status write_member_folder(const Options& options, storage::FileSystem& fs, const std::string& backup);
/// A script that has taken the folder of its last restore away may restore to the same place again. This
/// moves our files of that restore aside, unless a cluster has begun with them. The caller holds the
/// directory's lock.
Status retire_unused_restore(const Options& options, storage::FileSystem& fs);

/// True if the directory is a member's, and the operator has deleted its marker. etcdutl would find it empty.
bool has_only_lost_marker(const Options& options, storage::FileSystem& fs);
/// For such a directory: verifies the backup and writes only the folder, which the next start imports.
Status restore_in_place_of_marker(const Options& options, storage::FileSystem& fs,
                                  const std::string& snapshot);

}  // namespace rallypoint::server
