// EtcdImport: etcd's v3 keys as rows of this state machine, for a restore or an import. Keys keep their
// revisions, history and leases, so a client goes on with a watch or a transaction where it was. Users and
// roles are imported too. The keys of etcd's v2 API, which lie in its log, are not. The same file always
// gives the same rows, so members that restore it each by themselves have the same state.
#pragma once

#include <cstdint>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "storage/engine/engine.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// Where the log begins behind a store that was imported.
inline constexpr Index kImportIndex{1};
inline constexpr Term kImportTerm{1};

/// FailedPrecondition: a running etcd uses this database.
Status check_etcd_is_stopped(const std::string& path);
/// For a file that lies where etcd has its database. FailedPrecondition: etcd uses it, or has further writes
/// in its log.
Status check_etcd_has_no_more(storage::FileSystem& file_system, const std::string& path);

/// Fills `engine`, which is empty, with what etcd's database file holds (storage/snapshot/etcd_database.h).
/// Returns how many rows. FailedPrecondition: a running etcd uses the file, or, with `checks_log`, has
/// further writes in its log. DataLoss: it is damaged.
Result<uint64_t> import_etcd(storage::FileSystem& file_system, const std::string& path,
                             storage::Engine& engine, bool checks_log = true);

}  // namespace rallypoint::server
