// RowTally: the number of the keyspace's rows and a hash of their revisions and contents. The keyspace keeps
// it with every change, and the state stores it, so that a later scan can show that it has found all rows.
//
// The hash is a sum, so rows can come and go in any order. Members delete compacted rows at their own pace,
// so their tallies differ, and no digest includes them. The formula is part of the data format. Pure.
#pragma once

#include <cstdint>

#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

struct RowTally {
  uint64_t rows = 0;
  uint64_t hash = 0;

  /// `crc` is the CRC32C of the row's value.
  void add(const Revision& revision, bool is_delete, uint32_t crc) {
    ++rows;
    hash += hash_of(revision, is_delete, crc);
  }
  void remove(const Revision& revision, bool is_delete, uint32_t crc) {
    --rows;
    hash -= hash_of(revision, is_delete, crc);
  }
  friend bool operator==(const RowTally&, const RowTally&) = default;

 private:
  static uint64_t mix(uint64_t number) {
    number = (number ^ number >> 32) * 0x9E3779B97F4A7C15;
    return number ^ number >> 29;
  }
  static uint64_t hash_of(const Revision& revision, bool is_delete, uint32_t crc) {
    const uint64_t main = static_cast<uint64_t>(revision.main) << 1 | (is_delete ? 1U : 0U);
    return mix(mix(main) + (static_cast<uint64_t>(revision.sub) << 32 | crc));
  }
};

}  // namespace rallypoint::mvcc
