#include "storage/engine/rocks_reclaimer.h"

#include <pthread.h>
#include <rocksdb/convenience.h>

#include <algorithm>
#include <chrono>
#include <future>
#include <string>
#include <utility>
#include <vector>

#include "storage/engine/early_flush.h"
#include "storage/engine/rocks_blob_runs.h"
#include "storage/engine/rocks_errors.h"

namespace rallypoint::storage {
namespace {

/// The time between polls is random, because members that have started together would else flush together.
constexpr uint64_t kReclaimPollMsMin = 175, kReclaimPollMsMax = 325;
/// After a compaction has found no room, the next one waits for 8 s, or for a minute while the disk is short.
constexpr unsigned kPausedPollsMin = 32, kPausedPollsMax = 240;
/// Deletions are merged from this number on, or earlier if values are large, and only if that rewrites at
/// most so many other rows for each of them.
constexpr uint64_t kMergedDeletionsMin = 1000, kRowsPerMergedDeletion = 4;
/// Large values are copied only while this much is unused, and more than this share of all files.
constexpr uint64_t kUnusedBlobBytesMin = 16 << 20;
constexpr double kUnusedShareMax = 0.2;
/// A step goes on to this share, because each one also rewrites tables.
constexpr double kUnusedShareAfterStep = 0.15;
/// A file is not emptied before this share of it is unused, so a freed byte costs at most 1.5 written ones.
constexpr double kEmptiedShareMin = 0.4;
/// A step copies about this much at most. Meanwhile RocksDB cannot merge new tables into those of the step.
constexpr uint64_t kCopiedBytesMax = 128 << 20;
/// A step writes at most one part in so many of the free space. Larger ones are left out.
constexpr uint64_t kStepsPerFreeSpace = 4;
/// With so many tables in level 0, RocksDB's own compaction goes first.
constexpr size_t kLevel0TablesMax = 10;

/// The sums of some tables.
struct TableSet {
  void add(const rocksdb::SstFileMetaData& table) {
    if (names.empty() || table.smallestkey < first) first = table.smallestkey;
    last = std::max(last, table.largestkey);
    names.push_back(table.name);
    bytes += table.size;
    entries += table.num_entries;
    deletions += table.num_deletions;
  }
  [[nodiscard]] bool overlaps(const rocksdb::SstFileMetaData& table) const {
    return table.smallestkey <= last && first <= table.largestkey;
  }

  std::vector<std::string> names;
  std::string first, last;
  uint64_t bytes = 0, entries = 0, deletions = 0;
};

/// So many deletions may free kUnusedBlobBytesMin.
uint64_t merged_deletions_min(const rocksdb::ColumnFamilyMetaData& files) {
  uint64_t values = 0, bytes = 1;
  for (const rocksdb::BlobMetaData& file : files.blob_files) {
    values += file.total_blob_count;
    bytes += file.total_blob_bytes;
  }
  if (values == 0) return kMergedDeletionsMin;
  return std::min(kMergedDeletionsMin, 1 + kUnusedBlobBytesMin * values / bytes);
}

/// Returns the level into which `upper` should be merged, or 0.
int level_for_deletions(const rocksdb::ColumnFamilyMetaData& files, int level, const TableSet& upper,
                        uint64_t room_bytes) {
  int target = level == 0 ? 1 : 0;
  uint64_t rows = upper.entries - upper.deletions, bytes = upper.bytes;
  for (const rocksdb::LevelMetaData& lower : files.levels) {
    if (lower.level <= level) continue;
    for (const rocksdb::SstFileMetaData& table : lower.files) {
      if (!upper.overlaps(table)) continue;
      if (target == 0) target = lower.level;
      if (target == lower.level) bytes += table.size;
      rows += table.num_entries;
    }
  }
  return rows <= kRowsPerMergedDeletion * upper.deletions && bytes <= room_bytes ? target : 0;
}

double unused_share(const rocksdb::BlobMetaData& file) {
  return static_cast<double>(file.garbage_blob_bytes) /
         static_cast<double>(std::max<uint64_t>(file.total_blob_bytes, 1));
}

}  // namespace

RocksReclaimer::RocksReclaimer(rocksdb::DB& db, RocksFileGuard& guard, RocksCompression& compression,
                               const RocksFlushTimer& flushes)
    : db_(db), guard_(guard), compression_(compression), flushes_(flushes), thread_([this] { run(); }) {}

RocksReclaimer::~RocksReclaimer() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
  }
  stop_requested_.notify_one();
  rocksdb::CancelAllBackgroundWork(&db_);  // Nothing else interrupts a step.
  thread_.join();
}

std::unique_lock<std::mutex> RocksReclaimer::pause() {
  const auto count = [this](int change) {
    const std::lock_guard lock(mutex_);
    waiting_pauses_ += change;
  };
  count(1);
  std::unique_lock paused(step_mutex_);
  count(-1);
  return paused;
}

void RocksReclaimer::run() {
  ::pthread_setname_np(::pthread_self(), "rocksdb:reclaim");
  std::string session;  // Unlike the identity, it differs between copies of a database.
  db_.GetDbSessionId(session).PermitUncheckedError();
  Random random(std::hash<std::string>()(session));
  EarlyFlush early_flush(db_.GetOptions().write_buffer_size, random.next());
  const auto poll_time = [&] {
    return std::chrono::milliseconds(random.between(kReclaimPollMsMin, kReclaimPollMsMax));
  };
  std::unique_lock lock(mutex_);
  while (!stop_requested_.wait_for(lock, poll_time(), [this] { return is_stopping_; })) {
    lock.unlock();
    pause_compactions_without_room();
    flush_if_due(early_flush);
    if (std::unique_lock steps(step_mutex_, std::try_to_lock); steps) {
      take_steps();
      decompress();
    }
    lock.lock();
  }
}

void RocksReclaimer::flush_if_due(EarlyFlush& rule) {
  using Properties = rocksdb::DB::Properties;
  const EarlyFlush::State state{
      .unflushed_bytes = property(Properties::kCurSizeActiveMemTable),
      .file_bytes = property(Properties::kLiveSstFilesSize) + property(Properties::kLiveBlobFileSize),
      .is_behind = property(Properties::kNumImmutableMemTable) + property(Properties::kCompactionPending) +
                       property(Properties::kNumRunningCompactions) !=
                   0,
      .may_disk_be_slow = !flushes_.is_disk_fast()};
  if (rule.take_due(state) && guard_.budget().room(DiskUse::kDeferrable) >= 2 * state.unflushed_bytes)
    flush();
}

void RocksReclaimer::flush() {
  // A flush waits behind a delayed write, which may need this thread to pause the compactions.
  using Properties = rocksdb::DB::Properties;
  if (property(Properties::kActualDelayedWriteRate) != 0 || property(Properties::kIsWriteStopped) != 0)
    return;
  rocksdb::FlushOptions options;
  options.allow_write_stall = true;  // This thread must not wait for a compaction that may have no room.
  db_.Flush(options).PermitUncheckedError();  // The next write reports it.
}

/// RocksDB would repeat such a compaction at once, and keep its output for a second after each failure.
/// Writes would also wait for it, although only the writes of deletions make room.
void RocksReclaimer::pause_compactions_without_room() {
  const bool lacked_room = guard_.take_lack_of_room();
  const bool is_paused = paused_polls_ != 0;
  bool pauses = is_paused ? ++paused_polls_ < (guard_.budget().is_short() ? kPausedPollsMax : kPausedPollsMin)
                          : lacked_room;
  // Before 9.11, a flush that began before the pause slows the writes down again when it ends.
  const auto must_repeat = [&] {
    return pauses && property(rocksdb::DB::Properties::kActualDelayedWriteRate) != 0;
  };
  if (pauses == is_paused && !must_repeat()) return;
  // RocksDB 7.8 applies the option at once, but may then queue the call behind a write that is delayed for
  // minutes. If the compaction has no room, only another pause ends that delay, and it may be queued too.
  std::vector<std::future<void>> calls;
  const auto start_call = [&] {
    calls.push_back(std::async(std::launch::async, [this, value = pauses ? "true" : "false"] {
      // The option takes effect even if the disk has no room for the file that records it.
      db_.SetOptions({{"disable_auto_compactions", value}}).PermitUncheckedError();
    }));
  };
  start_call();
  while (!calls.empty()) {
    // The time doubles, because a slow disk makes calls wait too, and each one holds up the writes.
    const std::chrono::milliseconds time(kReclaimPollMsMin << (calls.size() - 1));
    if (calls.back().wait_for(time) == std::future_status::ready) {
      calls.pop_back();
    } else if (!pauses && guard_.take_lack_of_room()) {
      pauses = true;
      start_call();
    } else if (must_repeat()) {
      start_call();
    }
  }
  paused_polls_ = db_.GetOptions().disable_auto_compactions ? 1 : 0;
}

void RocksReclaimer::reclaim() {
  const std::lock_guard lock(step_mutex_);
  take_steps();
  decompress();
}

void RocksReclaimer::take_steps() {
  const auto must_end = [this] {
    const std::lock_guard lock(mutex_);
    return is_stopping_ || waiting_pauses_ > 0;
  };
  flush_deletions();
  while (!must_end()) {
    const uint64_t version = property(rocksdb::DB::Properties::kCurrentSuperVersionNumber);
    const uint64_t room = room_bytes();
    if (version == settled_version_ && room <= 2 * settled_room_bytes_) return;
    settled_room_bytes_ = room;
    const Step result = step();
    if (result == Step::kNotNeeded || result == Step::kFailed) settled_version_ = version;
    if (result != Step::kDone) return;
  }
}

RocksReclaimer::Step RocksReclaimer::step() {
  rocksdb::ColumnFamilyMetaData files;
  db_.GetColumnFamilyMetaData(&files);
  if (files.levels[0].files.size() >= kLevel0TablesMax) return Step::kPostponed;
  // A value that is about to be deleted must not be copied.
  const Step merged = merge_deletions(files);
  if (merged != Step::kNotNeeded) return merged;
  std::erase_if(emptied_, [&](uint64_t number) {
    return !std::ranges::binary_search(files.blob_files, number, {},
                                       &rocksdb::BlobMetaData::blob_file_number);
  });
  return empty_blob_files(files, choose_blob_files(files));
}

/// It takes space instead of freeing it, so it leaves the reserve alone. One step per poll leaves the disk
/// time for the log.
void RocksReclaimer::decompress() {
  if (polls_until_decompression_ > 0 && --polls_until_decompression_ > 0) return;
  if (!compression_.is_decompressing()) return;
  const std::set<uint64_t> chosen =
      compression_.choose_files(kCopiedBytesMax, guard_.budget().room(DiskUse::kDeferrable));
  rocksdb::ColumnFamilyMetaData files;
  db_.GetColumnFamilyMetaData(&files);
  if (files.levels[0].files.size() >= kLevel0TablesMax) return;
  const Step result = empty_blob_files(files, chosen);
  if (result == Step::kDone) compression_.on_emptied(chosen);
  if (result == Step::kFailed) polls_until_decompression_ = kPausedPollsMin;
}

RocksReclaimer::Step RocksReclaimer::result_of(const rocksdb::Status& compaction) {
  if (compaction.ok()) return Step::kDone;
  // Another compaction uses one of the tables, or has replaced it.
  return classify(compaction) == RocksError::kTransient || compaction.IsInvalidArgument() ? Step::kPostponed
                                                                                          : Step::kFailed;
}

void RocksReclaimer::flush_deletions() {
  const uint64_t deletions = property(rocksdb::DB::Properties::kNumDeletesActiveMemTable);
  if (std::exchange(unflushed_deletions_, deletions) != deletions || deletions == 0) return;
  if (property(rocksdb::DB::Properties::kEstimateNumKeys) > kRowsPerMergedDeletion * deletions) return;
  rocksdb::ColumnFamilyMetaData files;
  db_.GetColumnFamilyMetaData(&files);
  if (deletions >= merged_deletions_min(files)) flush();
}

RocksReclaimer::Step RocksReclaimer::merge_deletions(const rocksdb::ColumnFamilyMetaData& files) {
  const uint64_t room = room_bytes(), deletions_min = merged_deletions_min(files);
  for (const rocksdb::LevelMetaData& level : files.levels) {
    TableSet upper;
    for (const rocksdb::SstFileMetaData& table : level.files) {
      upper.add(table);
      if (level.level == 0 && &table != &level.files.back()) continue;  // They overlap, so they go together.
      const int target =
          upper.deletions < deletions_min ? 0 : level_for_deletions(files, level.level, upper, room);
      if (target != 0) return result_of(compact_tables(db_, upper.names, target));
      upper = {};
    }
  }
  return Step::kNotNeeded;
}

std::set<uint64_t> RocksReclaimer::choose_blob_files(const rocksdb::ColumnFamilyMetaData& files) const {
  std::vector<const rocksdb::BlobMetaData*> candidates;
  uint64_t unused = 0, all = files.size;
  for (const rocksdb::BlobMetaData& file : files.blob_files) {
    if (emptied_.contains(file.blob_file_number)) continue;
    unused += file.garbage_blob_bytes;
    all += file.total_blob_bytes;
    if (unused_share(file) >= kEmptiedShareMin && compression_.copy_bytes(file) < file.blob_file_size)
      candidates.push_back(&file);
  }
  const auto exceeds = [&](double share) {
    return static_cast<double>(unused) > share * static_cast<double>(all);
  };
  if (unused < kUnusedBlobBytesMin || !exceeds(kUnusedShareMax)) return {};
  std::ranges::sort(candidates, std::greater(), [](const auto* file) { return unused_share(*file); });
  std::set<uint64_t> chosen;
  const uint64_t room = room_bytes();
  uint64_t copied = 0;
  for (const rocksdb::BlobMetaData* file : candidates) {
    if (copied >= kCopiedBytesMax || !exceeds(kUnusedShareAfterStep)) break;
    const uint64_t used = compression_.copy_bytes(*file);
    if (copied + used > room) continue;
    copied += used;
    unused -= file->garbage_blob_bytes;
    all -= file->garbage_blob_bytes;
    chosen.insert(file->blob_file_number);
  }
  return chosen;
}

RocksReclaimer::Step RocksReclaimer::empty_blob_files(const rocksdb::ColumnFamilyMetaData& files,
                                                      const std::set<uint64_t>& chosen) {
  if (chosen.empty()) return Step::kNotNeeded;
  rocksdb::TablePropertiesCollection properties;
  if (!db_.GetPropertiesOfAllTables(&properties).ok()) return Step::kFailed;
  bool knows_all_runs = true;
  for (const rocksdb::LevelMetaData& level : files.levels) {
    for (const rocksdb::SstFileMetaData& table : level.files) {
      if (table.oldest_blob_file_number == 0 || table.oldest_blob_file_number > *chosen.rbegin()) continue;
      const auto found = properties.find(table.db_path + table.name);
      if (found == properties.end()) return Step::kPostponed;  // A compaction has replaced it.
      // The table of an older release is written again without copies, and then has runs.
      const auto runs = blob_runs_of(*found->second);
      knows_all_runs &= runs.has_value();
      std::vector<BlobRun> moved = runs.value_or(std::vector<BlobRun>());
      std::erase_if(moved, [&](const BlobRun& run) { return !chosen.contains(run.blob_file); });
      if (runs && moved.empty()) continue;
      if (table.size > room_bytes()) return Step::kFailed;
      const Step result = result_of(compact_tables(db_, {table.name}, std::max(level.level, 1), moved));
      if (result != Step::kDone) return result;
    }
  }
  if (knows_all_runs) emptied_.insert(chosen.begin(), chosen.end());
  return Step::kDone;
}

uint64_t RocksReclaimer::property(const std::string& name) const {
  uint64_t value = 0;
  db_.GetIntProperty(name, &value);
  return value;
}

uint64_t RocksReclaimer::room_bytes() const {
  return guard_.budget().room(DiskUse::kEssential) / kStepsPerFreeSpace;
}

}  // namespace rallypoint::storage
