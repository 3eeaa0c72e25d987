// Which keys of the v2 API an etcd has. An import cannot take them over, so it must know of them. etcd keeps
// them in its snapshots and its log, so this replays the requests, as far as they add or remove keys.
//
// It does not count the v2 index. So the outcome of a request with `prevIndex` is unknown, and so are the
// names of keys that POST has made. In doubt a key stays, until a plain DELETE removes it. It is pure.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "storage/etcd_files/etcd_log.h"

namespace rallypoint::storage {

/// Returns the clients' keys that have not expired, without directories. It skips the entries that the
/// snapshot contains. DataLoss: the store of the snapshot is malformed.
Result<std::vector<std::string>> find_etcd_v2_keys(const EtcdSnapshot& snapshot,
                                                   const std::vector<EtcdLog::V2Entry>& entries,
                                                   int64_t now_unix_s);

}  // namespace rallypoint::storage
