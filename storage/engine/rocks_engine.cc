#include "storage/engine/rocks_engine.h"

#include <rocksdb/cache.h>
#include <rocksdb/db.h>
#include <rocksdb/env.h>
#include <rocksdb/experimental.h>
#include <rocksdb/filter_policy.h>
#include <rocksdb/table.h>
#include <rocksdb/write_batch.h>
#include <sys/resource.h>

#include <cerrno>
#include <chrono>
#include <cstdio>
#include <ctime>
#include <filesystem>
#include <future>
#include <mutex>
#include <system_error>

#include "raft/base/damaged_data.h"
#include "raft/base/descriptor_shares.h"
#include "raft/base/yield.h"

namespace rallypoint::storage {
namespace {

/// Operations that may take longer than anybody should wait for this thread.
constexpr size_t kLongBatch = 50'000;
/// Values from this size on are in files of their own, and compaction does not write them again: on a slow disk its writes would take
/// the log's time.
constexpr uint64_t kLargeValueBytes = 16 << 10;
/// Flush and compaction have one piece of this size on its way to the disk: a sync of the log waits for that, and not for a table.
constexpr uint64_t kSyncedPieceBytes = 256 << 10;

rocksdb::Slice slice(std::string_view view) {
  return {view.data(), view.size()};
}
std::string_view view_of(const rocksdb::Slice& slice) {
  return {slice.data(), slice.size()};
}

Status from_rocks(const rocksdb::Status& status, const std::string& directory) {
  if (status.ok()) return Status::ok();
  const std::string message = "state in " + directory + ": " + status.ToString();
  if (status.IsNoSpace() || status.subcode() == rocksdb::Status::kNoSpace) {
    return Status::resource_exhausted(message + "; free space on this disk, then start the node again");
  }
  if (status.IsCorruption()) {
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

rocksdb::Options make_options(const std::string& directory, const RocksOptions& options) {
  rocksdb::Options rocks;
  rocks.create_if_missing = true;
  rocks.write_buffer_size = options.memtable_bytes;
  rocks.max_write_buffer_number = 3;
  rocks.max_background_jobs = 2;
  // Small memtables make small files; merging twice as many at once halves what compaction writes.
  rocks.level0_file_num_compaction_trigger = 8;
  rocks.bytes_per_sync = kSyncedPieceBytes;
  rocks.strict_bytes_per_sync = true;
  rocks.writable_file_max_buffer_size = kSyncedPieceBytes;
  rocks.enable_blob_files = true;
  rocks.min_blob_size = kLargeValueBytes;
  rocks.enable_blob_garbage_collection = true;
  rocks.blob_garbage_collection_force_threshold = 0.5;
  rocks.paranoid_checks = true;
  rocks.compression = rocksdb::kNoCompression;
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
  table.checksum = rocksdb::kXXH3;  // Debian's build computes CRC32C in software
  table.format_version = 5;
  // A hash index within each data block: a get finds its row without a binary search.
  table.data_block_index_type = rocksdb::BlockBasedTableOptions::kDataBlockBinaryAndHash;
  rocks.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
  return rocks;
}

rocksdb::ReadOptions read_options(const rocksdb::Snapshot* snapshot = nullptr) {
  rocksdb::ReadOptions options;
  options.verify_checksums = true;
  options.snapshot = snapshot;
  return options;
}

Result<std::optional<std::string>> get_from(rocksdb::DB& db, const rocksdb::ReadOptions& options,
                                            std::string_view key, const std::string& directory) {
  std::string value;
  const rocksdb::Status status = db.Get(options, slice(key), &value);
  if (status.IsNotFound()) return std::optional<std::string>();
  if (!status.ok()) return from_rocks(status, directory);
  return std::optional<std::string>(std::move(value));
}

Status scan_from(rocksdb::DB& db, rocksdb::ReadOptions options, std::string_view from, std::string_view to,
                 const EngineView::Visitor& visit, const std::string& directory) {
  const rocksdb::Slice upper = slice(to);
  if (!to.empty()) options.iterate_upper_bound = &upper;
  const std::unique_ptr<rocksdb::Iterator> at(db.NewIterator(options));
  for (at->Seek(slice(from)); at->Valid(); at->Next()) {
    if (!visit(view_of(at->key()), view_of(at->value()))) return Status::ok();
  }
  return from_rocks(at->status(), directory);
}

class RocksView final : public EngineView {
 public:
  RocksView(rocksdb::DB& db, std::string directory)
      : db_(db), snapshot_(db.GetSnapshot()), directory_(std::move(directory)) {}
  ~RocksView() override { db_.ReleaseSnapshot(snapshot_); }
  Result<std::optional<std::string>> get(std::string_view key) const override {
    return get_from(db_, read_options(snapshot_), key, directory_);
  }
  Status scan(std::string_view from, std::string_view to, const Visitor& visit) const override {
    rocksdb::ReadOptions options = read_options(snapshot_);
    options.fill_cache = false;  // a dump must not push out what clients read
    return scan_from(db_, options, from, to, visit, directory_);
  }

 private:
  rocksdb::DB& db_;
  const rocksdb::Snapshot* snapshot_;
  std::string directory_;
};

}  // namespace

RocksEngine::RocksEngine(std::string directory, std::unique_ptr<rocksdb::DB> db)
    : directory_(std::move(directory)), db_(std::move(db)) {}

RocksEngine::~RocksEngine() = default;

Result<std::unique_ptr<RocksEngine>> RocksEngine::open(const std::string& directory,
                                                       const RocksOptions& options) {
  rocksdb::DB* db = nullptr;
  const rocksdb::Status status = rocksdb::DB::Open(make_options(directory, options), directory, &db);
  if (!status.ok()) return from_rocks(status, directory);
  return std::unique_ptr<RocksEngine>(new RocksEngine(directory, std::unique_ptr<rocksdb::DB>(db)));
}

Result<std::optional<std::string>> RocksEngine::get(std::string_view key) const {
  return get_from(*db_, read_options(), key, directory_);
}

Status RocksEngine::scan(std::string_view from, std::string_view to, const Visitor& visit) const {
  return scan_from(*db_, read_options(), from, to, visit, directory_);
}

Status RocksEngine::write(const WriteBatch& batch) {
  rocksdb::WriteBatch rocks;
  for (const auto& operation : batch.operations()) {
    yield_point();
    switch (operation.kind) {
      case WriteBatch::Operation::Kind::kPut:
        rocks.Put(operation.key, operation.value);
        break;
      case WriteBatch::Operation::Kind::kErase:
        rocks.Delete(operation.key);
        break;
      case WriteBatch::Operation::Kind::kEraseRange:
        // RocksDB takes an inverted range as an error at flush time; here it is simply empty.
        if (operation.key < operation.value) rocks.DeleteRange(operation.key, operation.value);
        break;
    }
  }
  rocksdb::WriteOptions options;
  options.disableWAL = true;
  if (batch.operations().size() < kLongBatch) {
    options.no_slowdown = true;
    const rocksdb::Status status = db_->Write(options, &rocks);
    if (!status.IsIncomplete()) return from_rocks(status, directory_);
    options.no_slowdown = false;
  }
  // A batch that takes a second or more, or one that must wait for a slow disk to take what came before: this thread may have duties
  // meanwhile.
  std::future<rocksdb::Status> written = std::async(std::launch::async, [&] { return db_->Write(options, &rocks); });
  while (written.wait_for(std::chrono::microseconds(100)) != std::future_status::ready) yield_point();
  return from_rocks(written.get(), directory_);
}

std::unique_ptr<EngineView> RocksEngine::snapshot() const {
  return std::make_unique<RocksView>(*db_, directory_);
}

Status RocksEngine::start_flush() {
  rocksdb::FlushOptions options;
  options.wait = false;
  options.allow_write_stall = true;
  return from_rocks(db_->Flush(options), directory_);
}

Status RocksEngine::start_compaction() {
  // By a request to the engine's own threads: the range is the one that it would compact sooner or later.
  return from_rocks(rocksdb::experimental::SuggestCompactRange(db_.get(), nullptr, nullptr), directory_);
}

Status RocksEngine::flush() {
  return from_rocks(db_->Flush(rocksdb::FlushOptions()), directory_);
}

Result<std::optional<std::string>> RocksEngine::get_persisted(std::string_view key) const {
  rocksdb::ReadOptions options = read_options();
  options.read_tier = rocksdb::kPersistedTier;
  return get_from(*db_, options, key, directory_);
}

uint64_t RocksEngine::bytes_used() const {
  uint64_t tables = 0, values = 0, memory = 0;
  db_->GetIntProperty(rocksdb::DB::Properties::kTotalSstFilesSize, &tables);
  db_->GetIntProperty(rocksdb::DB::Properties::kTotalBlobFileSize, &values);
  db_->GetIntProperty(rocksdb::DB::Properties::kSizeAllMemTables, &memory);
  return tables + values + memory;
}

Result<std::shared_ptr<Engine>> open_rocks_engine(const std::string& directory) {
  auto engine = RocksEngine::open(directory);
  if (!engine.is_ok()) return engine.status();
  return std::shared_ptr<Engine>(std::move(*engine));
}

}  // namespace rallypoint::storage
