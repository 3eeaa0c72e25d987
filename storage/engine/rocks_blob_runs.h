// Moves the large values out of chosen blob files. Private to storage/engine.
//
// RocksDB's own collection can only empty the oldest files, so it copies long-lived values again and again.
// Instead, each table notes in a property which runs of its keys point into which blob file, and a compaction
// filter writes the values of chosen runs anew. History rows arrive in key order, so their runs are long.
//
// The property is only a hint: a wrong one costs copies or space, but no row. Older releases ignore it.
#pragma once

#include <rocksdb/db.h>

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace rallypoint::storage {

/// All large values of a table from key `first` to key `last` are in one blob file.
struct BlobRun {
  uint64_t blob_file = 0;
  std::string first, last;
};

/// A database needs this for the two functions below.
void enable_blob_runs(rocksdb::Options& options);

/// In the order of the keys. nullopt: an older release has written the table.
std::optional<std::vector<BlobRun>> blob_runs_of(const rocksdb::TableProperties& table);

/// Compacts the tables into `level` on this thread, and copies the values of `moved` into a new blob file.
/// The runs must be in the order of their keys.
rocksdb::Status compact_tables(rocksdb::DB& db, const std::vector<std::string>& tables, int level,
                               const std::vector<BlobRun>& moved = {});

}  // namespace rallypoint::storage
