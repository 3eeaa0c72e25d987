// Decides what an error of RocksDB means. No other code interprets them. Private to storage/engine.
#pragma once

#include <rocksdb/status.h>

#include <cstdint>
#include <string>

#include "raft/base/status.h"

namespace rallypoint::storage {

enum class RocksError : uint8_t {
  kNone,
  kTransient,  ///< Other work is in the way, and the same call succeeds later.
  kNoRoom,     ///< The disk or the user's quota is full.
  kDamage,     ///< A file is damaged or missing.
  kDevice,     ///< The disk has reported an I/O error.
  kOther,
};

RocksError classify(const rocksdb::Status& status);

/// Unavailable if it is transient, ResourceExhausted with the reason kDiskFull for lack of room, DataLoss for
/// damage and a failing disk, and otherwise Internal.
Status from_rocks(const rocksdb::Status& status, const std::string& directory);

}  // namespace rallypoint::storage
