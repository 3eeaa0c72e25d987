// EtcdLog: which writes of an etcd are only in its log. etcd confirms a write that is in the log and brings
// its database up to date later, so the database of an etcd that was killed lacks the newest ones.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// How many writes of the v3 API the segments in `directory`, <data-dir>/member/wal, hold behind that index.
Result<uint64_t> count_etcd_writes(storage::FileSystem& file_system, const std::string& directory,
                                   uint64_t behind);

/// Returns the members, each in etcd's JSON, if the log is as `etcdutl snapshot restore` writes it: it adds
/// them in term 1, and has nothing else. Returns none for any other log, also one that can't be read.
std::vector<std::string> members_of_unused_etcd_log(storage::FileSystem& file_system,
                                                    const std::string& directory);

}  // namespace rallypoint::server
