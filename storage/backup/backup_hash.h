// Computes what `etcdutl hashkv` prints, from a backup in etcd's format or from etcd's own database.
//
// It blocks, and holds all keys in memory, but no values. Any thread may call it, but no event loop.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

struct KvHash {
  uint32_t hash = 0;
  int64_t revision = 1;
  int64_t compacted = -1;  ///< -1 = never
};

/// `revision` 0 means the newest. OutOfRange: the file does not have that revision. FailedPrecondition: it
/// has another format. DataLoss: it is damaged.
Result<KvHash> hash_kv_of_backup(FileSystem& file_system, const std::string& path, int64_t revision);

}  // namespace rallypoint::storage
