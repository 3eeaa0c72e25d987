// The number that etcd's HashKV gives: the CRC-32C of the word "key", and then of each row's name and value
// in etcd's encoding, in the order of their revisions. Source: etcd's server/storage/mvcc/hash.go. Pure.
//
// It covers the changes after the compacted revision, up to the hashed one. Of the earlier rows it covers the
// puts that are still visible at the hashed revision. If no key exists then, it covers all that the
// compaction has kept, but for deletes.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "storage/mvcc/row.h"

namespace rallypoint::mvcc {

/// The name of a row in etcd's bucket "key": main:be64 '_' sub:be64, and 't' for a delete.
std::string etcd_row_key(const RowName& name);
/// etcd stores only the key of a delete.
inline std::string etcd_delete_row(std::string_view key) {
  return encode_pair({.key = key});
}

class EtcdHash {
 public:
  EtcdHash();
  /// Needs only the checksum and the size of the value, so the index is enough to hash the keyspace.
  void add(const RowName& name, uint32_t value_crc, uint32_t value_bytes);
  [[nodiscard]] uint32_t value() const { return crc_; }

 private:
  uint32_t crc_;
};

}  // namespace rallypoint::mvcc
