#include "storage/engine/rocks_engine.h"

#include <rocksdb/convenience.h>
#include <rocksdb/db.h>
#include <rocksdb/utilities/checkpoint.h>
#include <rocksdb/write_batch.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <filesystem>
#include <future>
#include <mutex>
#include <system_error>
#include <thread>

#include "raft/base/check.h"
#include "raft/base/crc32c.h"
#include "raft/base/file_modes.h"
#include "raft/base/yield.h"
#include "storage/engine/rocks_compression.h"
#include "storage/engine/rocks_errors.h"
#include "storage/engine/rocks_file_guard.h"
#include "storage/engine/rocks_open.h"
#include "storage/engine/rocks_reclaimer.h"
#include "storage/engine/rocks_scan.h"
#include "storage/engine/rocks_tuning.h"
#include "storage/engine/rocks_version.h"
#include "storage/engine/rocks_write_stall.h"

// Debian's RocksDB computes the checksums of large values in software. The linker sends its calls here (CMakeLists.txt).
extern "C" uint32_t __wrap__ZN7rocksdb6crc32c6ExtendEjPKcm(uint32_t before, const char* data, size_t size) {
  return rallypoint::crc32c(before, {data, size});
}

namespace rallypoint::storage {
namespace {

/// Operations that may take longer than anybody should wait for this thread.
constexpr size_t kLongBatch = 50'000;
/// A batch of so many memtables is flushed at once.
constexpr size_t kOversizedBatchFactor = 4;
/// Work that waits looks this often whether it can go on or must end.
constexpr std::chrono::milliseconds kEnginePoll{5};
/// It compacts so much at a time that the free space would hold this many copies.
constexpr uint64_t kPiecesPerFreeSpace = 8;
/// It copies the large values only if more than one part in so many of their files is unused, or to compress them.
constexpr uint64_t kUnusedBlobShare = 50;
/// After so many passes over a part of them, it leaves the rest.
constexpr int kBlobPassesMax = 64;

constexpr char kHistoryPrefix = 'k';  // storage/mvcc/row.h
/// An empty file beside the tables, because RocksDB takes no writes after it has met damage itself.
constexpr const char* kDamageNote = "/DAMAGE_SEEN";

Status defragment_cancelled() { return {Code::kCancelled, "the defragmentation was cancelled"}; }

/// Runs work that may wait for the disk, while this thread sees to its other duties.
rocksdb::Status with_yields(const std::function<rocksdb::Status()>& work) {
  std::future<rocksdb::Status> done = std::async(std::launch::async, work);
  while (done.wait_for(std::chrono::microseconds(100)) != std::future_status::ready) yield_point();
  return done.get();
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

RocksEngine::RocksEngine(std::string directory, RocksOptions options)
    : directory_(std::move(directory)), options_(std::move(options)), guard_(std::make_unique<RocksFileGuard>(directory_, options_.measure_disk)) {}
RocksEngine::~RocksEngine() = default;

Result<std::unique_ptr<RocksEngine>> RocksEngine::open(const std::string& directory,
                                                       const RocksOptions& options) {
  RALLY_RETURN_IF_ERROR(check_rocks_codec());
  RALLY_RETURN_IF_ERROR(check_rocks_version(directory));
  std::unique_ptr<RocksEngine> engine(new RocksEngine(directory, options));
  rocksdb::Options rocks = make_options(directory, options, *engine->guard_);
  const auto flushes = std::make_shared<RocksFlushTimer>();
  rocks.listeners.push_back(flushes);
  RALLY_RETURN_IF_ERROR(from_rocks(open_rocks(rocks, directory, RocksAccess::kWrite, engine->db_), directory));
  engine->guard_->on_opened(*engine->db_);
  bool compresses = false;
  if (const auto& rule = options.compression) {
    const auto row = engine->get(rule->key);
    if (!row.is_ok()) return row.status();
    compresses = row->has_value() && rule->allows(**row);
  }
  engine->compression_ = std::make_unique<RocksCompression>(*engine->db_, compresses);
  engine->reclaimer_ = std::make_unique<RocksReclaimer>(*engine->db_, *engine->guard_, *engine->compression_, *flushes);
  return engine;
}

Result<std::shared_ptr<Engine>> RocksEngine::open_read_only(const std::string& directory) {
  std::unique_ptr<RocksEngine> engine(new RocksEngine(directory, {.block_cache_bytes = 1 << 20, .history_prefix = kHistoryPrefix}));
  rocksdb::Options rocks = make_options(directory, engine->options_, *engine->guard_);
  rocks.create_if_missing = false;
  rocks.max_open_files = 32;  // A scan needs few, and the descriptors belong to the state in use.
  RALLY_RETURN_IF_ERROR(from_rocks(open_rocks(rocks, directory, RocksAccess::kReadOnly, engine->db_), directory));
  return std::shared_ptr<Engine>(std::move(engine));
}

Status RocksEngine::link_files(const std::string& folder) {
  rocksdb::Checkpoint* made = nullptr;
  RALLY_RETURN_IF_ERROR(from_rocks(rocksdb::Checkpoint::Create(db_.get(), &made), directory_));
  const std::unique_ptr<rocksdb::Checkpoint> checkpoint(made);
  return from_rocks(run_despite_stall(*db_, [&] { return checkpoint->CreateCheckpoint(folder); }), directory_);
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
  RALLY_RETURN_IF_ERROR(note_damage(from_rocks(guard_->failure(), directory_)));
  size_t bytes = 16;
  for (const auto& operation : batch.operations()) bytes += operation.key.size() + operation.content().size() + 8;
  rocksdb::WriteBatch rocks(bytes);
  const std::optional<CompressionRule>& rule = options_.compression;
  std::optional<bool> compresses;
  for (const auto& operation : batch.operations()) {
    yield_point();
    switch (operation.kind) {
      case WriteBatch::Operation::Kind::kPut:
        rocks.Put(operation.key, operation.content());
        if (rule && operation.key == rule->key) compresses = rule->allows(operation.content());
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
  RALLY_RETURN_IF_ERROR(write_rows(rocks));
  guard_->on_written(bytes);
  if (compresses) compression_->set(*compresses);
  // RocksDB would begin the flush only at the next write, and the disk may have lost the room for it by then.
  return bytes > kOversizedBatchFactor * options_.memtable_bytes ? start_flush() : Status::ok();
}

Status RocksEngine::write_rows(rocksdb::WriteBatch& rocks) {
  rocksdb::WriteOptions options;
  options.disableWAL = true;
  if (rocks.Count() < kLongBatch) {
    options.no_slowdown = true;
    const rocksdb::Status status = db_->Write(options, &rocks);
    if (classify(status) != RocksError::kTransient) return note_damage(from_rocks(status, directory_));
    options.no_slowdown = false;
  }
  // A batch that takes a second or more, or one that must wait for a slow disk to take what came before.
  const auto write = [&] { return db_->Write(options, &rocks); };
  return note_damage(from_rocks(with_yields([&] { return run_despite_stall(*db_, write); }), directory_));
}

std::unique_ptr<EngineView> RocksEngine::snapshot() const {
  return std::make_unique<View>(*this);
}

void RocksEngine::reclaim() { reclaimer_->reclaim(); }

Status RocksEngine::start_flush() {
  rocksdb::FlushOptions options;
  options.wait = false;
  options.allow_write_stall = true;
  const rocksdb::Status status = db_->Flush(options);
  // RocksDB refuses while earlier flushes hold up its writes. Callers learn from get_persisted() what is durable.
  return from_rocks(classify(status) == RocksError::kTransient ? guard_->failure() : status, directory_);
}

Status RocksEngine::flush() {
  for (;; std::this_thread::sleep_for(kEnginePoll)) {
    const rocksdb::Status status = run_despite_stall(*db_, [&] { return db_->Flush(rocksdb::FlushOptions()); });
    RALLY_RETURN_IF_ERROR(from_rocks(guard_->failure(), directory_));
    if (classify(status) != RocksError::kTransient) return from_rocks(status, directory_);
  }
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
  // After a downgrade, the copies of compressed values take more space than they free. The reclaimer makes them when there is room.
  const auto must_end = [&] { return is_cancelled() || compression_->is_decompressing(); };
  for (int pass = 0; pass < kBlobPassesMax && !compression_->is_decompressing(); ++pass) {
    uint64_t all = 0, unused = 0;
    db_->GetIntProperty(rocksdb::DB::Properties::kLiveBlobFileSize, &all);
    db_->GetIntProperty(rocksdb::DB::Properties::kLiveBlobFileGarbageSize, &unused);
    const DiskBudget budget = guard_->budget();
    // Compression may gain nothing, so it must not delay the deletes that free a full disk.
    if (unused <= all / kUnusedBlobShare && (budget.is_short() || !compression_->can_compress_more())) break;
    // If the disk has no room for a copy of all large values, each pass moves only those in the oldest files.
    const uint64_t room = std::max(budget.room(DiskUse::kDeferrable) / 4 * 3, budget.room(DiskUse::kEssential) / 3);
    const bool fits = all - unused <= room;
    RALLY_RETURN_IF_ERROR(compact_all(fits ? 1 : static_cast<double>(room) / static_cast<double>(all), must_end));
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
    std::this_thread::sleep_for(kEnginePoll);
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
  if (is_cancelled()) return defragment_cancelled();
  const DiskBudget before = guard_->budget();
  const auto compact = [&] { return compact_in_pieces(*db_, options, before.room(DiskUse::kEssential) / kPiecesPerFreeSpace); };
  std::future<rocksdb::Status> compacted = std::async(std::launch::async, [&] { return run_despite_stall(*db_, compact); });
  do {
    if (!is_cancelled()) continue;
    cancel_manual_compaction(*db_, compacted);
    (void)delete_unused_files(*db_);
    return defragment_cancelled();
  } while (compacted.wait_for(kEnginePoll) != std::future_status::ready);
  const Status status = from_rocks(compacted.get(), directory_);
  if (!is_lack_of_room(status) || !before.is_known()) return status;
  return lack_of_room("rallypoint: defragmentation copies the data that is in use, and the " + std::to_string(before.free_bytes / 1'000'000) +
                      " MB that are free in " + directory_ + " are not enough; free space on this disk, or delete and compact more keys");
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
      return from_rocks(status, directory_);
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

uint64_t RocksEngine::unflushed_bytes() const { return guard_->unflushed_bytes(); }

std::optional<CompressedFiles> RocksEngine::compressed_files() const {
  return compression_ != nullptr ? compression_->compressed_files() : CompressedFiles();
}

Result<std::shared_ptr<Engine>> open_rocks_engine(const std::string& directory) {
  return rocks_engine_opener(RocksOptions().block_cache_bytes)(directory);
}

EngineOpener rocks_engine_opener(size_t cache_bytes, size_t memtable_bytes_max, const std::optional<CompressionRule>& compression) {
  return [cache_bytes, memtable_bytes_max, compression](const std::string& directory) -> Result<std::shared_ptr<Engine>> {
    const size_t memtable_bytes = std::min<uint64_t>(memtable_bytes_max, DiskBudget::of(directory).table_bytes_max());
    auto engine = RocksEngine::open(directory, {.memtable_bytes = memtable_bytes, .block_cache_bytes = cache_bytes, .history_prefix = kHistoryPrefix,
                                                .compression = compression});
    if (!engine.is_ok()) return engine.status();
    return std::shared_ptr<Engine>(std::move(*engine));
  };
}

}  // namespace rallypoint::storage
