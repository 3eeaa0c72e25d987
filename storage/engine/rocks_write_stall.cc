#include "storage/engine/rocks_write_stall.h"

#include <algorithm>
#include <chrono>

#include "storage/engine/rocks_blob_runs.h"

namespace rallypoint::storage {
namespace {

constexpr std::chrono::seconds kStallCheckInterval{1};

bool is_being_compacted(const rocksdb::LevelMetaData& level) {
  return std::ranges::any_of(level.files, &rocksdb::SstFileMetaData::being_compacted);
}

void compact_if_overlooked(rocksdb::DB& db) {
  const rocksdb::Options options = db.GetOptions();
  if (options.disable_auto_compactions) return;  // During a pause, no call waits for a compaction.
  rocksdb::ColumnFamilyMetaData files;
  db.GetColumnFamilyMetaData(&files);
  const auto& newest_first = files.levels[0].files;
  // A flush already waits if its table would slow the writes down.
  if (std::ssize(newest_first) + 1 < options.level0_slowdown_writes_trigger) return;
  if (std::ranges::any_of(files.levels, is_being_compacted)) return;
  // The waiting call reports damage. After another error, the next check tries again.
  compact_tables(db, {newest_first.back().name}, /*level=*/1).PermitUncheckedError();
}

}  // namespace

rocksdb::Status run_despite_stall(rocksdb::DB& db, const std::function<rocksdb::Status()>& call) {
  auto done = std::async(std::launch::async, call);
  while (done.wait_for(kStallCheckInterval) != std::future_status::ready) compact_if_overlooked(db);
  return done.get();
}

void cancel_manual_compaction(rocksdb::DB& db, const std::future<rocksdb::Status>& compacted) {
  for (;; compact_if_overlooked(db)) {
    db.DisableManualCompaction();  // It also refuses the compactions of this file.
    const bool has_ended = compacted.wait_for(kStallCheckInterval) == std::future_status::ready;
    db.EnableManualCompaction();
    if (has_ended) return;
  }
}

}  // namespace rallypoint::storage
