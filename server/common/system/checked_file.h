// A small file that is replaced as a whole and carries its own checksum: crc:u32, little-endian, then what it holds.
#pragma once

#include <string>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// Durable when it returns OK; a crash on the way leaves the old one. The directory must exist.
Status write_checked_file(storage::FileSystem& fs, const std::string& directory, const std::string& name, const std::string& content);
/// DataLoss: it is damaged.
Result<std::string> read_checked_file(storage::FileSystem& fs, const std::string& directory, const std::string& name);

}  // namespace rallypoint::server
