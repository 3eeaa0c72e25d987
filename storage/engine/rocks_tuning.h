// The options with which RocksEngine opens RocksDB: file format, sizes, compaction and log.
#pragma once

#include <rocksdb/options.h>

#include <cstdint>
#include <string>

#include "storage/engine/rocks_engine.h"

namespace rallypoint::storage {

rocksdb::Options make_options(const std::string& directory, const RocksOptions& options,
                              RocksFileGuard& guard);

}  // namespace rallypoint::storage
