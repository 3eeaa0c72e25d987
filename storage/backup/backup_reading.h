// What the writer of backups shares with their reader. Private to storage/backup.
#pragma once

#include <functional>

#include "storage/backup/backup.h"

namespace rallypoint::storage {

/// Cancelled if `is_cancelled` is set and returns true.
inline Status check_backup_wanted(const std::function<bool()>& is_cancelled) {
  return is_cancelled && is_cancelled() ? Status(Code::kCancelled, "the snapshot is not needed any more")
                                        : Status::ok();
}

/// Checks a database that was just written and has no SHA-256 yet.
Status read_back_database(FileSystem& file_system, const std::string& path,
                          const std::function<bool()>& is_cancelled);

}  // namespace rallypoint::storage
