#include "storage/engine/rocks_tuning.h"

#include <rocksdb/cache.h>
#include <rocksdb/env.h>
#include <rocksdb/filter_policy.h>
#include <rocksdb/slice_transform.h>
#include <rocksdb/sst_partitioner.h>
#include <rocksdb/table.h>
#include <rocksdb/version.h>
#include <sys/resource.h>
#include <sys/stat.h>

#include <algorithm>
#include <cstdio>
#include <ctime>
#include <filesystem>
#include <mutex>
#include <system_error>

#include "raft/base/descriptor_shares.h"
#include "raft/base/file_modes.h"
#include "storage/engine/rocks_blob_runs.h"
#include "storage/engine/rocks_file_guard.h"

namespace rallypoint::storage {
namespace {

/// Values from this size on are in files of their own, and compaction does not write them again: on a slow
/// disk its writes would take the log's time. Each takes about 60 bytes more there.
constexpr uint64_t kLargeValueBytes = 512;
/// A table of the history has at most so many rows, because it is written again whenever some of its large
/// values are copied.
constexpr size_t kHistoryTableRowsMax = 128 << 10;
/// The size of level 1, and of a table.
constexpr uint64_t kTableBytesMax = 64 << 20;
/// Flush and compaction have one piece of this size on its way to the disk: a sync of the log waits for that,
/// and not for a table.
constexpr uint64_t kSyncedPieceBytes = 256 << 10;

/// A compaction takes a few tables, so that the reserve of a small disk suffices for their copies.
constexpr uint64_t kTablesPerCompaction = 4;
/// RocksDB has no value that turns a limit on tables off. Its own options for bulk loads use this one.
constexpr int kUnreachedTableCount = 1 << 30;

/// Appends RocksDB's warnings to the file LOG, and drops those that the disk does not take. RocksDB's own
/// logger fails an assertion when it writes again after an error, and Debian's static library has assertions.
class WarningFile final : public rocksdb::Logger {
 public:
  explicit WarningFile(const std::string& directory)
      : Logger(rocksdb::WARN_LEVEL), path_(directory + "/LOG") {}

  using Logger::Logv;
  void LogHeader(const char*, va_list) override {}  // The file OPTIONS has the same content.
  [[gnu::format(printf, 2, 0)]] void Logv(const char* format, va_list arguments) override {
    const std::lock_guard lock(mutex_);
    std::error_code error;
    if (std::filesystem::file_size(path_, error) >= kBytesMax && !error)
      std::filesystem::rename(path_, path_ + ".old.1", error);
    std::FILE* file = std::fopen(path_.c_str(), "ae");
    if (file == nullptr) return;
    ::fchmod(::fileno(file), file_modes::for_file());
    const std::time_t now = std::time(nullptr);
    std::tm parts{};
    char time[32];
    std::fwrite(time, 1, std::strftime(time, sizeof time, "%FT%TZ ", gmtime_r(&now, &parts)), file);
    std::vfprintf(file, format, arguments);
    std::fputc('\n', file);
    std::fclose(file);
  }

 private:
  static constexpr uintmax_t kBytesMax = 1 << 20;  ///< A file of this size replaces the previous one.
  std::string path_;
  std::mutex mutex_;
};

/// Makes compaction begin a new table where the history begins and ends, and after kHistoryTableRowsMax of
/// its rows.
class HistoryTables final : public rocksdb::SstPartitionerFactory {
 public:
  explicit HistoryTables(char prefix) : prefix_(prefix) {}
  const char* Name() const override { return "HistoryTables"; }
  std::unique_ptr<rocksdb::SstPartitioner> CreatePartitioner(
      const rocksdb::SstPartitioner::Context&) const override {
    return std::make_unique<Partitioner>(prefix_);
  }

 private:
  struct Partitioner final : rocksdb::SstPartitioner {
    explicit Partitioner(char history) : prefix(history) {}
    const char* Name() const override { return "HistoryTables"; }
    rocksdb::PartitionerResult ShouldPartition(const rocksdb::PartitionerRequest& request) override {
      const bool is_full = side_of(*request.current_user_key) == 0 && ++rows >= kHistoryTableRowsMax;
      if (!is_full && CanDoTrivialMove(*request.prev_user_key, *request.current_user_key))
        return rocksdb::kNotRequired;
      rows = 0;
      return rocksdb::kRequired;
    }
    bool CanDoTrivialMove(const rocksdb::Slice& first, const rocksdb::Slice& last) override {
      return side_of(first) == side_of(last);
    }
    std::strong_ordering side_of(const rocksdb::Slice& key) const {
      return uint8_t(key.empty() ? 0 : key[0]) <=> uint8_t(prefix);
    }
    char prefix;
    size_t rows = 0;
  };
  char prefix_;
};

/// The history arrives in order, so the memtable looks for the place of such a row next to the previous one.
/// No other key may have a hint: RocksDB 7.8 would also use it for a deleted range, which is in another list.
class HistoryHint final : public rocksdb::SliceTransform {
 public:
  explicit HistoryHint(char prefix) : prefix_(prefix) {}
  const char* Name() const override { return "HistoryHint"; }
  bool InDomain(const rocksdb::Slice& key) const override { return key.ToStringView().starts_with(prefix_); }
  rocksdb::Slice Transform(const rocksdb::Slice& key) const override { return {key.data(), 1}; }

 private:
  char prefix_;
};

/// Members send each other their files, and a directory may go to a build with another version of RocksDB. So
/// no default decides the format, and 7.8 reads it. See also rocks_manifest.h and rocks_compression.h.
void pin_file_format(rocksdb::Options& rocks, rocksdb::BlockBasedTableOptions& table) {
  rocks.compression = rocks.bottommost_compression = rocks.blob_compression_type = rocksdb::kNoCompression;
  table.format_version = 5;
  table.checksum = rocksdb::kXXH3;  // Debian's build computes CRC32C in software
  table.index_type = rocksdb::BlockBasedTableOptions::kBinarySearch;
  // A hash index within each data block: a get finds its row without a binary search.
  table.data_block_index_type = rocksdb::BlockBasedTableOptions::kDataBlockBinaryAndHash;
  // Whatever the format version, these two set bits in a block's footer that 7.8 takes for corruption.
#if ROCKSDB_MAJOR >= 11
  table.separate_key_value_in_data_block = false;
#endif
#if ROCKSDB_MAJOR * 100 + ROCKSDB_MINOR >= 1101
  table.uniform_cv_threshold = -1;
#endif
}

}  // namespace

rocksdb::Options make_options(const std::string& directory, const RocksOptions& options,
                              RocksFileGuard& guard) {
  rocksdb::Options rocks;
  guard.attach(rocks);
  rocks.create_if_missing = true;
  rocks.write_buffer_size = options.memtable_bytes;
  rocks.max_write_buffer_number = 3;
  // One flush and one compaction. RocksDB starts a second compaction only when new tables pile up, as behind
  // a defragmentation.
  rocks.max_background_jobs = 3;
  // Small memtables make small files; merging twice as many at once halves what compaction writes.
  rocks.level0_file_num_compaction_trigger = 8;
  // A table of references to large values is tiny, so a burst makes many of them. Filters keep their reads
  // cheap.
  rocks.level0_slowdown_writes_trigger = 40;
  // Writes slow down with each further table, as far as 16 KB/s. They never stop for a compaction, because
  // it may have no room, and the call that pauses compactions would wait behind the stopped write.
  rocks.level0_stop_writes_trigger = kUnreachedTableCount;
  rocks.hard_pending_compaction_bytes_limit = 0;
  // Each new table has meta rows and the newest history, so it overlaps all of level 1. That level is small,
  // and the history has tables of its own there, which move down without being written again.
  rocks.max_bytes_for_level_base = std::min<uint64_t>(8 * options.memtable_bytes, kTableBytesMax);
  const uint64_t table_bytes = guard.budget().table_bytes_max();
  rocks.target_file_size_base = std::min(kTableBytesMax, table_bytes);
  rocks.max_compaction_bytes = kTablesPerCompaction * rocks.target_file_size_base;
  rocks.blob_file_size = rocks.target_file_size_base;
  if (options.history_prefix) {
    rocks.sst_partitioner_factory = std::make_shared<HistoryTables>(*options.history_prefix);
    rocks.memtable_insert_with_hint_prefix_extractor = std::make_shared<HistoryHint>(*options.history_prefix);
  }
  // Newer versions of RocksDB have another default, with which they rearrange the levels of existing data at
  // the start.
  rocks.level_compaction_dynamic_level_bytes = false;
  rocks.bytes_per_sync = kSyncedPieceBytes;
  rocks.strict_bytes_per_sync = true;
  rocks.writable_file_max_buffer_size = kSyncedPieceBytes;
  rocks.enable_blob_files = true;
  rocks.min_blob_size = kLargeValueBytes;
  enable_blob_runs(rocks);
  rocks.advise_random_on_open =
      false;  // RocksDB does not read ahead in blob files, so a scan needs the kernel to do it.
  rocks.optimize_filters_for_hits = true;  // The index in memory knows which rows exist.
  rocks.paranoid_checks = true;
  // A table that can't be opened or written would stop the member.
  if (rlimit files{}; getrlimit(RLIMIT_NOFILE, &files) == 0)
    rocks.max_open_files = static_cast<int>(share_descriptors(files.rlim_cur).engine);
  rocks.keep_log_file_num = 2;
  rocks.info_log = std::make_shared<WarningFile>(directory);
  rocks.info_log_level = rocksdb::WARN_LEVEL;
  rocks.stats_dump_period_sec = 0;
  rocks.stats_persist_period_sec = 0;
  // RocksDB refuses a manifest whose last record a power loss has torn. With this limit it never appends to
  // the manifest in use: each flush or compaction writes a new one and switches to it by a rename, which
  // costs two more syncs.
  rocks.max_manifest_file_size = 1;
#if ROCKSDB_MAJOR * 100 + ROCKSDB_MINOR >= 1009
  rocks.max_manifest_space_amp_pct = 0;  // Otherwise RocksDB raises that limit by itself.
#endif
  rocks.avoid_flush_during_shutdown = true;  // the log has it; closing is quick
  rocks.skip_stats_update_on_db_open = true;
#if ROCKSDB_MAJOR < 11
  rocks.skip_checking_sst_file_sizes_on_db_open = true;
#endif
  rocks.allow_mmap_reads = false;
  // One writer: no queue of writers, no concurrent memtable to pay for.
  rocks.allow_concurrent_memtable_write = false;
  rocks.enable_write_thread_adaptive_yield = false;

  rocksdb::BlockBasedTableOptions table;
  table.block_cache = rocksdb::NewLRUCache(options.block_cache_bytes);
  table.filter_policy.reset(rocksdb::NewBloomFilterPolicy(10));
  table.cache_index_and_filter_blocks = false;
  pin_file_format(rocks, table);
  rocks.allow_fallocate =
      false;  // It would reserve 70 MiB for each new table, and so fill a disk that has room for the data.
  rocks.max_file_opening_threads =
      1;  // It opens only a few tables at the start, and ThreadSanitizer misreads its 16 threads.
  rocks.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  return rocks;
}

}  // namespace rallypoint::storage
