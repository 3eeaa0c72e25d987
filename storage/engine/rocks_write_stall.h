// Before 8.7, RocksDB can overlook a compaction until its set of tables changes again. While level 0 is full,
// flushes would wait for that compaction for ever, and writes for minutes. A leader would still send
// heartbeats. The reclaimer's thread cannot help, because some of its calls wait behind a delayed write.
#pragma once

#include <rocksdb/db.h>

#include <functional>
#include <future>

namespace rallypoint::storage {

/// Runs a call that writes or flushes. If it waits and no compaction starts, this thread compacts a table.
rocksdb::Status run_despite_stall(rocksdb::DB& db, const std::function<rocksdb::Status()>& call);

/// Returns when `compacted` is ready, also if that compaction still waits to flush.
void cancel_manual_compaction(rocksdb::DB& db, const std::future<rocksdb::Status>& compacted);

}  // namespace rallypoint::storage
