// What Maintenance.Snapshot streams and `snapshot save` keeps: a dump (snapshot_file.h) or a database in etcd's format
// (etcd_database.h), zeros up to a multiple of 512 bytes (by which etcdctl takes a file for whole), and the SHA-256 of both.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

inline constexpr uint64_t kSnapshotPadBytes = 512;
inline constexpr uint64_t kSnapshotDigestBytes = 32;

/// Reads all of a saved file and returns how many of its bytes are the dump. FailedPrecondition: it can't be read. DataLoss: it is
/// cut, damaged or something else. Cancelled: `is_cancelled`, which is asked for every MiB, has returned true.
Result<uint64_t> check_saved_snapshot(FileSystem& file_system, const std::string& path, const std::function<bool()>& is_cancelled = nullptr);

/// The same for a database with pages of that size. Unless it `needs_digest`, it may end with its last page, as the file in etcd's data
/// directory does. Any other end is DataLoss.
Status check_saved_database(FileSystem& file_system, const std::string& path, uint64_t page_bytes, bool needs_digest,
                            const std::function<bool()>& is_cancelled = nullptr);

}  // namespace rallypoint::storage
