// EtcdHashes lets members of etcd be compared that have stopped at different revisions, and that have
// compacted different parts of their history. etcd's own hash needs an equal compaction.
//
// Both hashes are sums, so one pass over the database gives them for all revisions. They cover the v3 keys
// with their values, versions and lease ids. It keeps 24 bytes per revision.
#pragma once

#include <cstdint>
#include <vector>

#include "raft/base/status.h"
#include "storage/snapshot/etcd_database.h"

namespace rallypoint::storage {

class EtcdHashes {
 public:
  struct At {
    int64_t revision = 0;
    uint64_t pairs = 0;    ///< of the keys that exist at the revision
    uint64_t history = 0;  ///< Only a difference counts: it covers the changes between two revisions.
  };

  /// It blocks, and reads all keys. DataLoss: the pages of the database are damaged.
  static Result<EtcdHashes> read(const EtcdDatabase& database);

  [[nodiscard]] int64_t revision() const { return revision_; }
  /// 0 = never.
  [[nodiscard]] int64_t compacted() const { return compacted_; }
  /// Valid from compacted() to revision().
  [[nodiscard]] At at(int64_t revision) const;

 private:
  int64_t revision_ = 1;
  int64_t compacted_ = 0;
  std::vector<At> sums_ = {At()};  ///< ordered by revision
};

}  // namespace rallypoint::storage
