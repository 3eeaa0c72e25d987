#include "storage/engine/rocks_engine.h"

#include <rocksdb/cache.h>
#include <rocksdb/convenience.h>
#include <rocksdb/db.h>
#include <rocksdb/env.h>
#include <rocksdb/filter_policy.h>
#include <rocksdb/slice_transform.h>
#include <rocksdb/sst_partitioner.h>
#include <rocksdb/table.h>
#include <rocksdb/utilities/checkpoint.h>
#include <rocksdb/write_batch.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstdio>
#include <ctime>
#include <filesystem>
#include <future>
#include <mutex>
#include <system_error>
#include <thread>

#include "raft/base/check.h"
#include "raft/base/crc32c.h"
#include "raft/base/damaged_data.h"
#include "raft/base/descriptor_shares.h"
#include "raft/base/file_modes.h"
#include "raft/base/yield.h"
#include "storage/engine/rocks_blob_runs.h"
#include "storage/engine/rocks_private_files.h"
#include "storage/engine/rocks_reclaimer.h"
#include "storage/engine/rocks_scan.h"
#include "storage/engine/rocks_version.h"

// Debian's RocksDB computes the checksums of large values in software. The linker sends its calls here (CMakeLists.txt).
extern "C" uint32_t __wrap__ZN7rocksdb6crc32c6ExtendEjPKcm(uint32_t before, const char* data, size_t size) {
  return rallypoint::crc32c(before, {data, size});
}

namespace rallypoint::storage {
namespace {

/// Operations that may take longer than anybody should wait for this thread.
constexpr size_t kLongBatch = 50'000;
/// Values from this size on are in files of their own, and compaction does not write them again: on a slow disk its writes would take
/// the log's time. Each takes about 60 bytes more there.
constexpr uint64_t kLargeValueBytes = 512;
/// A table of the history has at most so many rows, because it is written again whenever some of its large values are copied.
constexpr size_t kHistoryTableRowsMax = 128 << 10;
/// The size of level 1, and of a table.
constexpr uint64_t kTableBytesMax = 64 << 20;
/// Flush and compaction have one piece of this size on its way to the disk: a sync of the log waits for that, and not for a table.
constexpr uint64_t kSyncedPieceBytes = 256 << 10;
/// A defragmentation looks this often whether it must end.
constexpr std::chrono::milliseconds kDefragmentPoll{5};
/// It ends when less than this is free, or less than half of what was free before it: the log must never find the disk full.
constexpr uint64_t kDefragmentKeptBytes = 256 << 20;
/// It compacts so much at a time that the free space would hold this many copies.
constexpr uint64_t kPiecesPerFreeSpace = 8;
/// It copies the large values only if more than one part in so many of their files is unused.
constexpr uint64_t kUnusedBlobShare = 50;
/// After so many passes over a part of them, it leaves the rest.
constexpr int kBlobPassesMax = 64;

/// On a small disk, a memtable or table is at most one part in so many of the disk, and a compaction takes a few of them. So the space
/// that a member keeps free suffices for the next flush, and for the copies with which deleted rows are dropped.
constexpr uint64_t kTablesPerDisk = 256, kTablesPerCompaction = 4, kTableBytesMin = 512 << 10;

/// An empty file beside the tables, because RocksDB takes no writes after it has met damage itself.
constexpr const char* kDamageNote = "/DAMAGE_SEEN";

Status defragment_cancelled() { return {Code::kCancelled, "the defragmentation was cancelled"}; }

Status from_rocks(const rocksdb::Status& status, const std::string& directory) {
  if (status.ok()) return Status::ok();
  const std::string message = "state in " + directory + ": " + status.ToString();
  if (status.IsNoSpace() || status.subcode() == rocksdb::Status::kNoSpace) {
    return Status::resource_exhausted(message + "; free space on this disk, then start the node again");
  }
  // RocksDB reports a missing table as corruption, but not a missing file of large values.
  if (status.IsCorruption() || (status.IsPathNotFound() && message.find(".blob: ") != std::string::npos)) {
    return Status::data_loss(message + "; " + kDamagedDataAdvice);
  }
  // RocksDB keeps only the text of errno.
  if (status.IsIOError() && message.find(std::generic_category().message(EIO)) != std::string::npos) {
    return Status::data_loss(message + "; the disk fails, look into the kernel log and replace it");
  }
  return Status::internal(message);
}

/// Appends RocksDB's warnings to the file LOG, and drops those that the disk does not take. RocksDB's own logger fails an
/// assertion when it writes again after an error, and Debian's static library has assertions.
class WarningFile final : public rocksdb::Logger {
 public:
  explicit WarningFile(const std::string& directory) : Logger(rocksdb::WARN_LEVEL), path_(directory + "/LOG") {}

  using Logger::Logv;
  void LogHeader(const char*, va_list) override {}  // The file OPTIONS has the same content.
  [[gnu::format(printf, 2, 0)]] void Logv(const char* format, va_list arguments) override {
    const std::lock_guard lock(mutex_);
    std::error_code error;
    if (std::filesystem::file_size(path_, error) >= kBytesMax && !error) std::filesystem::rename(path_, path_ + ".old.1", error);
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

/// Makes compaction begin a new table where the history begins and ends, and after kHistoryTableRowsMax of its rows.
class HistoryTables final : public rocksdb::SstPartitionerFactory {
 public:
  explicit HistoryTables(char prefix) : prefix_(prefix) {}
  const char* Name() const override { return "HistoryTables"; }
  std::unique_ptr<rocksdb::SstPartitioner> CreatePartitioner(const rocksdb::SstPartitioner::Context&) const override {
    return std::make_unique<Partitioner>(prefix_);
  }

 private:
  struct Partitioner final : rocksdb::SstPartitioner {
    explicit Partitioner(char history) : prefix(history) {}
    const char* Name() const override { return "HistoryTables"; }
    rocksdb::PartitionerResult ShouldPartition(const rocksdb::PartitionerRequest& request) override {
      const bool is_full = side_of(*request.current_user_key) == 0 && ++rows >= kHistoryTableRowsMax;
      if (!is_full && CanDoTrivialMove(*request.prev_user_key, *request.current_user_key)) return rocksdb::kNotRequired;
      rows = 0;
      return rocksdb::kRequired;
    }
    bool CanDoTrivialMove(const rocksdb::Slice& first, const rocksdb::Slice& last) override { return side_of(first) == side_of(last); }
    std::strong_ordering side_of(const rocksdb::Slice& key) const { return uint8_t(key.empty() ? 0 : key[0]) <=> uint8_t(prefix); }
    char prefix;
    size_t rows = 0;
  };
  char prefix_;
};

/// The history arrives in order, so the memtable looks for the place of such a row next to the previous one. No other key may have
/// a hint: RocksDB 7.8 would also use it for a deleted range, which is in another list.
class HistoryHint final : public rocksdb::SliceTransform {
 public:
  explicit HistoryHint(char prefix) : prefix_(prefix) {}
  const char* Name() const override { return "HistoryHint"; }
  bool InDomain(const rocksdb::Slice& key) const override { return key.ToStringView().starts_with(prefix_); }
  rocksdb::Slice Transform(const rocksdb::Slice& key) const override { return {key.data(), 1}; }

 private:
  char prefix_;
};

/// Runs work that may wait for the disk, while this thread sees to its other duties.
rocksdb::Status with_yields(const std::function<rocksdb::Status()>& work) {
  std::future<rocksdb::Status> done = std::async(std::launch::async, work);
  while (done.wait_for(std::chrono::microseconds(100)) != std::future_status::ready) yield_point();
  return done.get();
}

uint64_t table_bytes_max(const std::string& directory) {
  std::error_code unknown;  // Then the result is the largest number.
  const uint64_t total = std::filesystem::space(std::filesystem::path(directory).parent_path(), unknown).capacity;
  return std::max((total == 0 ? UINT64_MAX : total) / kTablesPerDisk, kTableBytesMin);
}

/// Members send each other their files, and may link different versions of RocksDB. So no default decides the format, and 7.8 reads it.
void pin_file_format(rocksdb::Options& rocks, rocksdb::BlockBasedTableOptions& table) {
  rocks.compression = rocks.bottommost_compression = rocks.blob_compression_type = rocksdb::kNoCompression;
  table.format_version = 5;
  table.checksum = rocksdb::kXXH3;  // Debian's build computes CRC32C in software
  table.index_type = rocksdb::BlockBasedTableOptions::kBinarySearch;
  // A hash index within each data block: a get finds its row without a binary search.
  table.data_block_index_type = rocksdb::BlockBasedTableOptions::kDataBlockBinaryAndHash;
}

rocksdb::Options make_options(const std::string& directory, const RocksOptions& options) {
  rocksdb::Options rocks;
  rocks.env = private_files_environment();
  rocks.create_if_missing = true;
  rocks.write_buffer_size = options.memtable_bytes;
  rocks.max_write_buffer_number = 3;
  // One flush and one compaction. RocksDB starts a second compaction only when new tables pile up, as behind a defragmentation.
  rocks.max_background_jobs = 3;
  // Small memtables make small files; merging twice as many at once halves what compaction writes.
  rocks.level0_file_num_compaction_trigger = 8;
  // A table of references to large values is tiny, so a burst makes many of them. Filters keep their reads cheap.
  rocks.level0_slowdown_writes_trigger = 40;
  rocks.level0_stop_writes_trigger = 60;
  // Each new table has meta rows and the newest history, so it overlaps all of level 1. That level is small, and the history has
  // tables of its own there, which move down without being written again.
  rocks.max_bytes_for_level_base = std::min<uint64_t>(8 * options.memtable_bytes, kTableBytesMax);
  const uint64_t table_bytes = table_bytes_max(directory);
  rocks.target_file_size_base = std::min(kTableBytesMax, table_bytes);
  rocks.max_compaction_bytes = kTablesPerCompaction * rocks.target_file_size_base;
  rocks.blob_file_size = rocks.target_file_size_base;
  if (options.history_prefix) {
    rocks.sst_partitioner_factory = std::make_shared<HistoryTables>(*options.history_prefix);
    rocks.memtable_insert_with_hint_prefix_extractor = std::make_shared<HistoryHint>(*options.history_prefix);
  }
  // Newer versions of RocksDB have another default, with which they rearrange the levels of existing data at the start.
  rocks.level_compaction_dynamic_level_bytes = false;
  rocks.bytes_per_sync = kSyncedPieceBytes;
  rocks.strict_bytes_per_sync = true;
  rocks.writable_file_max_buffer_size = kSyncedPieceBytes;
  rocks.enable_blob_files = true;
  rocks.min_blob_size = kLargeValueBytes;
  enable_blob_runs(rocks);
  rocks.advise_random_on_open = false;  // RocksDB does not read ahead in blob files, so a scan needs the kernel to do it.
  rocks.optimize_filters_for_hits = true;  // The index in memory knows which rows exist.
  rocks.paranoid_checks = true;
  // A table that can't be opened or written would stop the member.
  if (rlimit files{}; getrlimit(RLIMIT_NOFILE, &files) == 0) rocks.max_open_files = static_cast<int>(share_descriptors(files.rlim_cur).engine);
  rocks.keep_log_file_num = 2;
  rocks.info_log = std::make_shared<WarningFile>(directory);
  rocks.info_log_level = rocksdb::WARN_LEVEL;
  rocks.stats_dump_period_sec = 0;
  rocks.stats_persist_period_sec = 0;
  // RocksDB refuses a manifest whose last record a power loss has torn. With this limit it never appends to the manifest in
  // use: each flush or compaction writes a new one and switches to it by a rename, which costs two more syncs.
  rocks.max_manifest_file_size = 1;
  rocks.avoid_flush_during_shutdown = true;  // the log has it; closing is quick
  rocks.skip_stats_update_on_db_open = true;
  rocks.skip_checking_sst_file_sizes_on_db_open = true;
  rocks.allow_mmap_reads = false;
  // One writer: no queue of writers, no concurrent memtable to pay for.
  rocks.allow_concurrent_memtable_write = false;
  rocks.enable_write_thread_adaptive_yield = false;

  rocksdb::BlockBasedTableOptions table;
  table.block_cache = rocksdb::NewLRUCache(options.block_cache_bytes);
  table.filter_policy.reset(rocksdb::NewBloomFilterPolicy(10));
  table.cache_index_and_filter_blocks = false;
  pin_file_format(rocks, table);
  rocks.allow_fallocate = false;  // It would reserve 70 MiB for each new table, and so fill a disk that has room for the data.
  rocks.max_file_opening_threads = 1;  // It opens only a few tables at the start, and ThreadSanitizer misreads its 16 threads.
  rocks.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  return rocks;
}

/// A compaction deletes its inputs after it has reported its end, and one that was ended early leaves its outputs. No other call
/// looks for both and waits until they are gone.
rocksdb::Status delete_unused_files(rocksdb::DB& db) {
  rocksdb::VectorLogPtr none;
  return db.GetSortedWalFiles(none);
}

/// Given all keys at once, RocksDB may copy a whole level before it deletes a table.
rocksdb::Status compact_in_pieces(rocksdb::DB& db, const rocksdb::CompactRangeOptions& options, uint64_t piece_bytes) {
  std::vector<rocksdb::LiveFileMetaData> tables;
  db.GetLiveFilesMetaData(&tables);
  std::ranges::sort(tables, {}, &rocksdb::LiveFileMetaData::largestkey);
  rocksdb::Slice from;
  uint64_t bytes = 0;
  for (const rocksdb::LiveFileMetaData& table : tables) {
    if ((bytes += table.size) < piece_bytes) continue;
    const rocksdb::Slice to(table.largestkey);
    if (rocksdb::Status status = db.CompactRange(options, &from, &to); !status.ok()) return status;
    from = to;
    bytes = 0;
  }
  return db.CompactRange(options, from.empty() ? nullptr : &from, nullptr);
}

rocksdb::ReadOptions read_options(const rocksdb::Snapshot* snapshot = nullptr) {
  rocksdb::ReadOptions options;
  options.verify_checksums = true;
  options.snapshot = snapshot;
  return options;
}

}  // namespace

class RocksEngine::View final : public EngineView {
 public:
  explicit View(const RocksEngine& engine) : engine_(engine) {
    const std::lock_guard lock(engine_.views_mutex_);
    number_ = engine_.next_view_++;
    engine_.open_views_.insert(number_);
    snapshot_ = engine_.db_->GetSnapshot();
  }
  ~View() override {
    engine_.db_->ReleaseSnapshot(snapshot_);
    const std::lock_guard lock(engine_.views_mutex_);
    engine_.open_views_.erase(number_);
  }
  Result<std::optional<std::string>> get(std::string_view key) const override {
    return engine_.get_with(read_options(snapshot_), key);
  }
  Status scan(std::string_view from, std::string_view to, const Visitor& visit) const override {
    rocksdb::ReadOptions options = read_options(snapshot_);
    options.fill_cache = false;  // a dump must not push out what clients read
    return engine_.scan_with(options, from, to, visit);
  }

 private:
  const RocksEngine& engine_;
  uint64_t number_ = 0;
  const rocksdb::Snapshot* snapshot_ = nullptr;
};

RocksEngine::RocksEngine(std::string directory, RocksOptions options, std::unique_ptr<rocksdb::DB> db)
    : directory_(std::move(directory)), options_(std::move(options)), db_(std::move(db)) {}

RocksEngine::~RocksEngine() = default;

Result<std::unique_ptr<RocksEngine>> RocksEngine::open(const std::string& directory,
                                                       const RocksOptions& options) {
  RALLY_RETURN_IF_ERROR(check_rocks_version(directory));
  rocksdb::DB* db = nullptr;
  const rocksdb::Status status = rocksdb::DB::Open(make_options(directory, options), directory, &db);
  if (!status.ok()) return from_rocks(status, directory);
  std::unique_ptr<RocksEngine> engine(new RocksEngine(directory, options, std::unique_ptr<rocksdb::DB>(db)));
  engine->reclaimer_ = std::make_unique<RocksReclaimer>(*db);
  return engine;
}

Result<std::unique_ptr<const Engine>> RocksEngine::checkpoint(const std::string& directory) {
  rocksdb::Checkpoint* made = nullptr;
  RALLY_RETURN_IF_ERROR(from_rocks(rocksdb::Checkpoint::Create(db_.get(), &made), directory_));
  RALLY_RETURN_IF_ERROR(from_rocks(std::unique_ptr<rocksdb::Checkpoint>(made)->CreateCheckpoint(directory), directory_));
  rocksdb::Options rocks = make_options(directory, options_);
  rocks.max_open_files = 32;  // A scan needs few, and the descriptors belong to the state in use.
  rocksdb::DB* db = nullptr;
  RALLY_RETURN_IF_ERROR(from_rocks(rocksdb::DB::OpenForReadOnly(rocks, directory, &db), directory));
  return std::unique_ptr<const Engine>(new RocksEngine(directory, options_, std::unique_ptr<rocksdb::DB>(db)));
}

Status RocksEngine::note_damage(Status status) const {
  if (status.code() == Code::kDataLoss) report_damage();
  return status;
}

/// If the disk refuses the note or loses it, the check after the next start finds the damage again.
void RocksEngine::report_damage() const {
  is_damage_seen_ = true;
  ::mknod((directory_ + kDamageNote).c_str(), S_IFREG | file_modes::for_file(), 0);
}

bool RocksEngine::has_met_damage() const { return ::access((directory_ + kDamageNote).c_str(), F_OK) == 0; }
void RocksEngine::forget_damage() {
  if (has_met_damage()) ::unlink((directory_ + kDamageNote).c_str());
}

Result<std::optional<std::string>> RocksEngine::get_with(const rocksdb::ReadOptions& options, std::string_view key) const {
  std::string value;
  const rocksdb::Status status = db_->Get(options, key, &value);
  if (status.IsNotFound()) return std::optional<std::string>();
  if (!status.ok()) return note_damage(from_rocks(status, directory_));
  return std::optional<std::string>(std::move(value));
}

Status RocksEngine::scan_with(const rocksdb::ReadOptions& options, std::string_view from, std::string_view to, const Visitor& visit) const {
  return note_damage(from_rocks(scan_rocks(*db_, options, options_.history_prefix, from, to, visit), directory_));
}

Result<std::optional<std::string>> RocksEngine::get(std::string_view key) const {
  return get_with(read_options(), key);
}

Status RocksEngine::scan(std::string_view from, std::string_view to, const Visitor& visit) const {
  return scan_with(read_options(), from, to, visit);
}

Status RocksEngine::write(const WriteBatch& batch) {
  size_t bytes = 16;
  for (const auto& operation : batch.operations()) bytes += operation.key.size() + operation.content().size() + 8;
  rocksdb::WriteBatch rocks(bytes);
  for (const auto& operation : batch.operations()) {
    yield_point();
    switch (operation.kind) {
      case WriteBatch::Operation::Kind::kPut:
        rocks.Put(operation.key, operation.content());
        break;
      case WriteBatch::Operation::Kind::kErase:
        rocks.Delete(operation.key);
        break;
      case WriteBatch::Operation::Kind::kEraseRange:
        // RocksDB takes an inverted range as an error at flush time; here it is simply empty.
        if (operation.key >= operation.value) break;
        if (const auto prefix = options_.history_prefix) {
          const std::string first(1, *prefix);
          RALLY_CHECK(operation.value <= first || operation.key.substr(0, 1) > first, "from", operation.key);
        }
        rocks.DeleteRange(operation.key, operation.value);
        break;
    }
  }
  rocksdb::WriteOptions options;
  options.disableWAL = true;
  if (batch.operations().size() < kLongBatch) {
    options.no_slowdown = true;
    const rocksdb::Status status = db_->Write(options, &rocks);
    if (!status.IsIncomplete()) return note_damage(from_rocks(status, directory_));
    options.no_slowdown = false;
  }
  // A batch that takes a second or more, or one that must wait for a slow disk to take what came before.
  return note_damage(from_rocks(with_yields([&] { return db_->Write(options, &rocks); }), directory_));
}

std::unique_ptr<EngineView> RocksEngine::snapshot() const {
  return std::make_unique<View>(*this);
}

void RocksEngine::reclaim() { reclaimer_->reclaim(); }

Status RocksEngine::start_flush() {
  rocksdb::FlushOptions options;
  options.wait = false;
  options.allow_write_stall = true;
  return from_rocks(db_->Flush(options), directory_);
}

Status RocksEngine::flush() {
  return from_rocks(db_->Flush(rocksdb::FlushOptions()), directory_);
}

Result<std::optional<std::string>> RocksEngine::get_persisted(std::string_view key) const {
  rocksdb::ReadOptions options = read_options();
  options.read_tier = rocksdb::kPersistedTier;
  return get_with(options, key);
}

Status RocksEngine::defragment(const std::function<bool()>& is_cancelled) {
  RALLY_RETURN_IF_ERROR(wait_for_views(is_cancelled));
  const auto paused = reclaimer_->pause();
  // Only this pass shows which large values are unused. It removes the files that hold no others.
  RALLY_RETURN_IF_ERROR(compact_all(/*moved_share=*/0, is_cancelled));
  for (int pass = 0; pass < kBlobPassesMax; ++pass) {
    uint64_t all = 0, unused = 0;
    db_->GetIntProperty(rocksdb::DB::Properties::kLiveBlobFileSize, &all);
    db_->GetIntProperty(rocksdb::DB::Properties::kLiveBlobFileGarbageSize, &unused);
    if (unused <= all / kUnusedBlobShare) break;
    // If the disk has no room for a copy of all large values, each pass moves only those in the oldest files.
    const uint64_t free = free_bytes(), room = free - std::min(kDefragmentKeptBytes, free / 3 * 2);
    const bool fits = all - unused <= room;
    RALLY_RETURN_IF_ERROR(compact_all(fits ? 1 : static_cast<double>(room) / static_cast<double>(all), is_cancelled));
    if (fits) break;
  }
  RALLY_RETURN_IF_ERROR(wait_for_views(is_cancelled));  // A scan keeps the files with which it began.
  return from_rocks(delete_unused_files(*db_), directory_);
}

Status RocksEngine::wait_for_views(const std::function<bool()>& is_cancelled) {
  std::unique_lock lock(views_mutex_);
  for (const uint64_t first_new = next_view_; !open_views_.empty() && *open_views_.begin() < first_new; lock.lock()) {
    lock.unlock();
    if (is_cancelled()) return defragment_cancelled();
    std::this_thread::sleep_for(kDefragmentPoll);
  }
  return Status::ok();
}

Status RocksEngine::compact_all(double moved_share, const std::function<bool()>& is_cancelled) {
  rocksdb::CompactRangeOptions options;
  options.exclusive_manual_compaction = false;
  options.bottommost_level_compaction = rocksdb::BottommostLevelCompaction::kForceOptimized;
  options.blob_garbage_collection_policy =
      moved_share > 0 ? rocksdb::BlobGarbageCollectionPolicy::kForce : rocksdb::BlobGarbageCollectionPolicy::kDisable;
  options.blob_garbage_collection_age_cutoff = moved_share;
  const uint64_t free_before = free_bytes();
  const auto reason_to_end = [&] {
    if (is_cancelled()) return defragment_cancelled();
    if (free_bytes() >= std::min(kDefragmentKeptBytes, free_before / 2)) return Status::ok();
    return Status::resource_exhausted("rallypoint: defragmentation copies the data that is in use, and the " + std::to_string(free_before >> 20) +
                                      " MiB that are free in " + directory_ + " are not enough; free space on this disk, or delete and compact more keys");
  };
  RALLY_RETURN_IF_ERROR(reason_to_end());
  std::future<rocksdb::Status> compacted = std::async(std::launch::async, [&] { return compact_in_pieces(*db_, options, free_before / kPiecesPerFreeSpace); });
  do {
    const Status reason = reason_to_end();
    if (reason.is_ok()) continue;
    db_->DisableManualCompaction();
    compacted.wait();
    db_->EnableManualCompaction();
    (void)delete_unused_files(*db_);
    return reason;
  } while (compacted.wait_for(kDefragmentPoll) != std::future_status::ready);
  return from_rocks(compacted.get(), directory_);
}

uint64_t RocksEngine::free_bytes() const {
  if (options_.free_bytes) return options_.free_bytes();
  std::error_code unknown;  // Then the result is the largest number.
  return std::filesystem::space(directory_, unknown).available;
}

Status RocksEngine::verify_files(const std::function<bool(uint64_t bytes)>& goes_on) const {
  // Blob files need no pass of their own: they have no index, and their values are never cached.
  std::vector<rocksdb::LiveFileMetaData> tables;
  db_->GetLiveFilesMetaData(&tables);
  const rocksdb::Options options = db_->GetOptions();
  for (const rocksdb::LiveFileMetaData& table : tables) {
    const rocksdb::Status status = rocksdb::VerifySstFileChecksum(options, {}, directory_ + "/" + table.relative_filename);
    if (!status.ok()) {
      std::vector<rocksdb::LiveFileMetaData> now;
      db_->GetLiveFilesMetaData(&now);
      const auto is_same = [&](const rocksdb::LiveFileMetaData& other) { return other.file_number == table.file_number; };
      if (std::none_of(now.begin(), now.end(), is_same)) continue;  // A compaction has replaced it.
      return from_rocks(status.IsPathNotFound() ? rocksdb::Status::Corruption(status.ToString()) : status, directory_);
    }
    if (!goes_on(table.size)) break;
  }
  return Status::ok();
}

uint64_t RocksEngine::bytes_used() const {
  uint64_t tables = 0, values = 0, memory = 0;
  db_->GetIntProperty(rocksdb::DB::Properties::kTotalSstFilesSize, &tables);
  db_->GetIntProperty(rocksdb::DB::Properties::kTotalBlobFileSize, &values);
  db_->GetIntProperty(rocksdb::DB::Properties::kSizeAllMemTables, &memory);
  return tables + values + memory;
}

Result<std::shared_ptr<Engine>> open_rocks_engine(const std::string& directory) {
  return rocks_engine_opener(RocksOptions().block_cache_bytes)(directory);
}

std::function<Result<std::shared_ptr<Engine>>(const std::string&)> rocks_engine_opener(size_t cache_bytes, size_t memtable_bytes_max) {
  return [cache_bytes, memtable_bytes_max](const std::string& directory) -> Result<std::shared_ptr<Engine>> {
    const size_t memtable_bytes = std::min<uint64_t>(memtable_bytes_max, table_bytes_max(directory));
    auto engine = RocksEngine::open(directory, {.memtable_bytes = memtable_bytes, .block_cache_bytes = cache_bytes, .history_prefix = 'k'});  // storage/mvcc/row.h
    if (!engine.is_ok()) return engine.status();
    return std::shared_ptr<Engine>(std::move(*engine));
  };
}

}  // namespace rallypoint::storage
