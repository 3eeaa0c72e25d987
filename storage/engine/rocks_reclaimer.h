// RocksReclaimer gives the space of deleted rows back. Private to storage/engine.
//
// RocksDB compacts by the size of its tables. Deletions are small, and so are the references to large values,
// so gigabytes of deleted rows start no compaction. The reclaimer takes three steps instead:
//
// 1. It flushes a memtable with many deletions when no more arrive.
// 2. It merges deletions into the tables below them, when they are many for the size of that work. Only then
//    does RocksDB know which large values are unused, and delete the blob files that have no others.
// 3. It empties the blob files with the largest unused share (rocks_blob_runs.h).
//
// After a downgrade, it empties all compressed blob files in the same way (rocks_compression.h).
//
// It has a thread of its own, so that the compactions of level 0 copy no large values and stay short.
// Between its steps, that thread also makes the early flushes (early_flush.h).
// RocksEngine owns it. If a compaction meets damage, RocksDB fails all later writes.
#pragma once

#include <rocksdb/db.h>

#include <condition_variable>
#include <cstdint>
#include <mutex>
#include <set>
#include <string>
#include <thread>

#include "storage/engine/rocks_compression.h"
#include "storage/engine/rocks_file_guard.h"
#include "storage/engine/rocks_flush_timer.h"

namespace rallypoint::storage {

class RocksReclaimer {
 public:
  /// `flushes` must be a listener of the database, which keeps it alive.
  RocksReclaimer(rocksdb::DB& db, RocksFileGuard& guard, RocksCompression& compression,
                 const RocksFlushTimer& flushes);
  /// Ends all background work of the database, which can only be closed afterwards.
  ~RocksReclaimer();
  RocksReclaimer(const RocksReclaimer&) = delete;
  RocksReclaimer& operator=(const RocksReclaimer&) = delete;

  /// Waits for the current step. No other begins while the result exists.
  [[nodiscard]] std::unique_lock<std::mutex> pause();
  /// Takes steps on this thread until none is worth its work.
  void reclaim();

 private:
  /// A postponed step is tried again soon, and a failed one when the files have changed or the room has
  /// doubled.
  enum class Step : uint8_t { kNotNeeded, kDone, kPostponed, kFailed };
  static Step result_of(const rocksdb::Status& compaction);
  void run();
  void flush_if_due(EarlyFlush& rule);
  void flush();
  void pause_compactions_without_room();
  /// Requires step_mutex_.
  void take_steps();
  Step step();
  void flush_deletions();
  Step merge_deletions(const rocksdb::ColumnFamilyMetaData& files);
  /// Requires step_mutex_.
  void decompress();
  Step empty_blob_files(const rocksdb::ColumnFamilyMetaData& files, const std::set<uint64_t>& chosen);
  [[nodiscard]] std::set<uint64_t> choose_blob_files(const rocksdb::ColumnFamilyMetaData& files) const;
  [[nodiscard]] uint64_t property(const std::string& name) const;
  /// What a step may write.
  [[nodiscard]] uint64_t room_bytes() const;

  rocksdb::DB& db_;
  RocksFileGuard& guard_;
  RocksCompression& compression_;
  const RocksFlushTimer& flushes_;
  /// The polls since RocksDB's own compactions were paused, or 0. Only the thread uses it.
  unsigned paused_polls_ = 0;

  std::mutex step_mutex_;         ///< Guards the next five.
  uint64_t settled_version_ = 0;  ///< RocksDB's number for the last files that allowed no step.
  uint64_t settled_room_bytes_ = 0;
  uint64_t unflushed_deletions_ = 0;
  unsigned polls_until_decompression_ = 0;  ///< after a step of it has failed
  /// Files that were emptied and still exist, because a view reads replaced values in them.
  std::set<uint64_t> emptied_;

  std::mutex mutex_;  ///< Guards the next two.
  bool is_stopping_ = false;
  int waiting_pauses_ = 0;
  std::condition_variable stop_requested_;
  std::thread thread_;
};

}  // namespace rallypoint::storage
