// The options with which RocksEngine opens RocksDB: file format, sizes, compaction and log.
#pragma once

#include <rocksdb/options.h>

#include <cstdint>
#include <string>

#include "storage/engine/rocks_engine.h"

namespace rallypoint::storage {

/// The largest memtable or table for the disk on which `directory` is.
uint64_t table_bytes_max(const std::string& directory);

rocksdb::Options make_options(const std::string& directory, const RocksOptions& options);

}  // namespace rallypoint::storage
