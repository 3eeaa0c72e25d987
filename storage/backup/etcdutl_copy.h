// Recognizes the database that `etcdutl snapshot restore` makes of a backup of Rallypoint, as long as etcd
// has not used it. Our buckets are then still current, so it can be restored like the backup.
//
// etcdutl cuts off the SHA-256 and writes to the buckets "meta" and "members". With --bump-revision it also
// adds a revision without a key, and schedules a compaction up to it. Source:
// etcdutl/snapshot/v3_snapshot.go. It blocks, and may read the whole file.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "storage/snapshot/etcd_database.h"

namespace rallypoint::storage {

struct EtcdutlCopy {
  int64_t bumped_revision = 0;  ///< 0 without --bump-revision
};

/// `record` is the file's pb::BackupRecord. Returns nothing if etcd has used the database, or if its content
/// differs from the backup's for another reason.
Result<std::optional<EtcdutlCopy>> recognize_etcdutl_copy(const EtcdDatabase& database,
                                                          std::string_view record);

/// True if `etcdutl snapshot restore --bump-revision` has made this database, from a backup of either store,
/// and etcd has not compacted it since.
Result<bool> was_bumped_by_etcdutl(FileSystem& file_system, const std::string& path);

}  // namespace rallypoint::storage
