// RocksFileGuard stands between one database and its files. Private to storage/engine.
//
// - After a failed write of the manifest, RocksDB does not know which files are live, and versions before 9.6
//   delete the wrong ones (rocksdb#12865). So the guard then refuses to delete or rename anything, until the
//   database is opened again. RocksDB's own recovery is off for the same reason.
// - A compaction gives way when the budget has no room for its output and for the next flush. The database
//   goes on without it.
// - A checkpoint fails if the file system has no hard links, instead of copying all files.
// - New files get the mode of file_modes.h. A umask would also close the process's Unix sockets.
//
// RocksEngine owns it, and it must outlive the database. Thread safe.
#pragma once

#include <rocksdb/db.h>
#include <rocksdb/env.h>
#include <rocksdb/options.h>

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <string>

#include "storage/fs/disk_budget.h"

namespace rallypoint::storage {

class RocksFileGuard {
 public:
  /// Without `measure`, it measures the disk of `directory`.
  RocksFileGuard(std::string directory, std::function<DiskBudget()> measure);
  RocksFileGuard(const RocksFileGuard&) = delete;
  RocksFileGuard& operator=(const RocksFileGuard&) = delete;

  void attach(rocksdb::Options& options);
  void on_opened(rocksdb::DB& db) { db_ = &db; }
  void on_written(uint64_t batch_bytes) { last_batch_bytes_ = batch_bytes; }

  [[nodiscard]] DiskBudget budget() const { return measure_ ? measure_() : DiskBudget::of(directory_); }
  /// The size of the memtables.
  [[nodiscard]] uint64_t unflushed_bytes() const;
  /// The first error after which the database must be opened again, or OK.
  [[nodiscard]] rocksdb::Status failure() const;
  /// True if a compaction has found no room since the last call.
  bool take_lack_of_room() { return lacked_room_.exchange(false); }

 private:
  class Files;
  class WrittenFile;
  class SyncedDirectory;
  class Listener;

  void fail(const rocksdb::Status& status);
  /// Passes on the result of an operation that decides which manifest is current.
  rocksdb::IOStatus watch_manifest(rocksdb::IOStatus status);

  const std::string directory_;
  const std::function<DiskBudget()> measure_;
  const std::unique_ptr<rocksdb::Env> environment_;
  std::atomic<rocksdb::DB*> db_{nullptr};  ///< Its compactions may begin before it is set.
  std::atomic<uint64_t> last_batch_bytes_{0};
  std::atomic<bool> lacked_room_{false};
  std::atomic<bool> is_manifest_in_doubt_{false};  ///< It implies a failure.
  mutable std::mutex mutex_;
  rocksdb::Status failure_;  ///< guarded by mutex_
};

}  // namespace rallypoint::storage
