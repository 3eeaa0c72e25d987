// What a writer of large files must know about a bucket of an object store that is mounted as a directory.
//
//   s3fs                uploads the whole file at each sync, and renames by copying on the server
//   Mountpoint for S3   takes one sequential write of a new file, which a sync ends. It has no rename, and
//                       deletes only if it was mounted with --allow-delete.
//
// So a file in a bucket is written from start to end, synced once, and read only after it is closed.
// All functions block. Any thread may call them, but no event loop.
#pragma once

#include <functional>
#include <string>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

/// True if `path` is on a file system of FUSE, as all drivers for buckets are, or is passed into a sandbox.
bool may_be_bucket(const std::string& path);

struct DirectoryAbilities {
  bool can_rename = true;
  bool can_remove = true;
};
/// In what may be a bucket, it tries both with the small file .rallypoint-probe, which stays if it can't be
/// removed. After any other error it returns the defaults, so that the real write reports the cause.
DirectoryAbilities probe_directory(FileSystem& file_system, const std::string& directory);

/// Copies in one pass, and syncs once. AlreadyExists: `to` exists, and is left alone. After another error it
/// tries to remove `to`. A crash can leave a part of the file.
Status copy_to_new_file(FileSystem& file_system, const std::string& from, const std::string& to,
                        const std::function<bool()>& is_cancelled = nullptr);

}  // namespace rallypoint::storage
