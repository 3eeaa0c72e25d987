// Backups: the files that Maintenance.Snapshot streams and `snapshot save` keeps. Each ends with the SHA-256
// of its content (storage/snapshot/saved_snapshot.h).
//
// From cluster version 5 on, the content is a database in etcd's format (etcd_schema.h), which etcd's tools
// verify and restore. Below that version it is a dump (storage/snapshot/snapshot_file.h), so that the
// cluster's oldest release can restore it. Both hold every row of the state.
//
// All functions block and need bounded memory. Any thread may call them, but no event loop.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "raft/base/status.h"
#include "storage/engine/engine.h"
#include "storage/fs/file_system.h"
#include "storage/snapshot/snapshot_file.h"

namespace rallypoint::storage {

enum class BackupFormat : uint8_t {
  kDump,         ///< Rallypoint saved it below cluster version 5.
  kDatabase,     ///< Rallypoint saved it in etcd's format.
  kSavedByEtcd,  ///< It must be imported (server/lifecycle/migration/etcd_import.h). It may lack the SHA-256.
};

struct BackupHead {
  BackupFormat format = BackupFormat::kDump;
  SnapshotPoint point;  ///< all zero for kSavedByEtcd
  /// etcd has restored a backup of Rallypoint, and this is its database. The v2 keys, runs, jobs and worker
  /// stores in it are as old as that backup, and nothing reads them.
  bool has_outdated_rows = false;

  /// Each cluster has applied at least the entry of its first leader. Members of earlier releases also send a
  /// snapshot before they have applied anything.
  [[nodiscard]] bool is_of_member_without_data() const {
    return format != BackupFormat::kSavedByEtcd && point.index.value() == 0;
  }
};

/// In etcd's format, `hash`, `rows` and `bytes` are those that `etcdctl snapshot status` of etcd 3.4 prints.
struct BackupInfo : BackupHead {
  int64_t revision = 0;
  uint32_t hash = 0;
  uint64_t rows = 0;
  uint64_t bytes = 0;  ///< without the SHA-256
};

/// Writes the content of a backup of `view` into `directory`, reads it back, and returns its path. The sender
/// adds the SHA-256. A failure leaves no file. `is_cancelled` is asked for every row and may be null.
/// ResourceExhausted: the disk is nearly full. Cancelled. DataLoss: the state or the disk is damaged.
Result<std::string> write_backup(FileSystem& file_system, const std::string& directory,
                                 const SnapshotPoint& point, const EngineView& view,
                                 const std::function<bool()>& is_cancelled = nullptr);

/// Reads only the head of the file. FailedPrecondition: it can't be read, or a later release wrote it.
/// DataLoss: it is damaged or no backup.
Result<BackupHead> identify_backup(FileSystem& file_system, const std::string& path);

/// Reads the whole file and checks its SHA-256, its structure and the keyspace's tally. It fails like
/// identify_backup(), and with FailedPrecondition for the file of a member without data. `is_cancelled` is
/// asked for every row and each 64 KiB, and may be null. It does not decode the state; see BackupCheck.
Result<BackupInfo> verify_backup(FileSystem& file_system, const std::string& path,
                                 const std::function<bool()>& is_cancelled = nullptr);

/// Does what verify_backup() does, and decodes the state. Only that makes a backup verified. It needs the
/// state machine, so server/lifecycle/recovery/restore_check.h has the function, and lower layers get it as
/// an argument.
using BackupCheck = Result<BackupInfo> (*)(FileSystem& file_system, const std::string& path,
                                           const std::function<bool()>& is_cancelled);

/// Checks the file like verify_backup(), writes its rows into the empty `engine`, and flushes that. After an
/// error the engine must be thrown away. FailedPrecondition also for kSavedByEtcd.
Result<BackupInfo> load_backup(FileSystem& file_system, const std::string& path, Engine& engine,
                               const std::function<bool()>& is_cancelled = nullptr);

}  // namespace rallypoint::storage
