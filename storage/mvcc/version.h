// Version: what the index knows of one row of the keyspace. Pure.
#pragma once

#include <cstdint>

#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

/// One version of a key.
struct Version {
  int64_t main = 0;
  uint32_t sub = 0;
  uint32_t row_bytes = 0;  ///< of its row, for the count of live bytes
  uint32_t row_crc = 0;    ///< CRC32C of its row, for hash_kv
  uint32_t is_tombstone : 1 = false;
  mutable uint32_t place : 31 = 0;  ///< where the row cache had its row last
  [[nodiscard]] Revision revision() const { return {main, sub}; }
};

}  // namespace rallypoint::mvcc
