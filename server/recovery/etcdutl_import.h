// Starts a member from the directory that `etcdutl snapshot restore` has made of a backup of Rallypoint, so
// that the restore scripts of etcd keep working. The result is that of `rallypoint snapshot restore` with the
// members that etcdutl was given. It needs no option. A directory that etcd has run on needs one, and
// server/migration/etcd_folder.h has the rules and the record that both ways share. All functions block.
#pragma once

#include <string>

#include "raft/base/status.h"
#include "server/config/options.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// Whether etcd's folder `member` holds a backup of Rallypoint, and etcd has never run on it.
bool is_fresh_from_etcdutl(storage::FileSystem& fs, const std::string& member);

/// Whether the next start imports. FailedPrecondition: it would ignore a restore, because the data directory
/// already belongs to a member. It writes nothing.
Result<bool> needs_etcdutl_import(const Options& options, storage::FileSystem& fs);
/// Call it once at the start, with the directory's lock. It fails like needs_etcdutl_import() or a restore.
Status import_from_etcdutl(const Options& options, storage::FileSystem& fs);

}  // namespace rallypoint::server
