// Restore: a data directory from a saved snapshot (Maintenance.Snapshot, `etcdctl snapshot save`), for the day when a
// majority of the disks is gone for good, or from etcd's own database (server/lifecycle/migration/etcd_import.h), for who comes from there.
// The data directory of a stopped member may stand for the snapshot (server/lifecycle/recovery/member_dump.h), and so may all that
// storage/backup/backup_input.h takes.
//
// The keyspace with its revisions, history and leases, the v2 tree, and the answers kept for idempotency keys are those of the
// snapshot; members, their sessions and alarms are not. The directory has no identity yet. Its first start founds a cluster with
// a new id (server/lifecycle/founding/enrollment.h), so members of the old cluster that still run are strangers to it.
// The revision jumps then (server/lifecycle/recovery/refounding.h), unless the restore was told by how much to raise it.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "server/common/config/options.h"
#include "server/lifecycle/migration/etcd_folder.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

struct Restored {
  Index index;                 ///< of the log, where the snapshot was taken and the new member goes on
  uint64_t rows = 0;           ///< of the snapshot
  int64_t saved_revision = 0;  ///< before it was raised
  int64_t revision = 0;
  std::string contents = {};  ///< such as "2 keys, 1 lease, ..."
  std::string left_out = {};  ///< likewise in words
  std::string warning = {};   ///< why there is no folder member/, although one was asked for
};

/// Fills `options.data_dir`; a node started with the same options then serves it. Of the options it reads data_dir, restore_bump_revision,
/// and name, initial_cluster and initial_cluster_token, which count if the first start names no other members. The whole file is checked
/// before the directory counts as a member's, so one that failed half-way can be tried again.
/// FailedPrecondition: the directory is a member's already, is in use,
/// or the file can't be read. DataLoss: the file is not a snapshot, is cut, or differs from its checksums.
/// With `writes_member_folder` it acts as etcdutl (server/lifecycle/recovery/etcdutl_folder.h).
Result<Restored> restore_snapshot(const Options& options, storage::FileSystem& file_system, const std::string& snapshot, bool writes_member_folder);
/// What a directory stands for in a restore: itself, or the backup that etcdutl has put there. FailedPrecondition: it is etcd's, or the marker.
Result<std::string> source_in_directory(storage::FileSystem& file_system, const std::string& path);

/// The same for the database in etcd's folder, beside which it writes. The caller holds the directory's lock. It records the import as
/// begun, and can be repeated after a crash. The log of a folder that is offered is not checked, because the founders have judged it.
/// The founders and the token of `agreed` replace those of the options, if it has any.
Result<Restored> import_etcd_folder(Options options, storage::FileSystem& file_system, const EtcdFolder& folder, pb::Identity::Restored agreed);

/// The same for --restore-from. The caller holds the directory's lock. It logs the result. Without a `chosen` file, it says what is missing.
Status restore_at_start(const Options& options, storage::FileSystem& file_system, const std::string& chosen);

}  // namespace rallypoint::server
