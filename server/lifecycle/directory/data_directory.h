// DataDirectory: what may stand in a data directory in which a member begins. Whoever begins removes what an
// earlier try left that was cut short, and nobody looks at the rest any more. So these checks refuse a
// directory whose data a user would miss. server/lifecycle/migration/etcd_folder.h has those for data of
// etcd.
#pragma once

#include <string>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// For a directory without the file `identity`. FailedPrecondition says what is there, and what to do:
///   - a log that a member has written to, or a state with rows: the identity was lost, not the member
///   - files in wal/ or state/ that are not ours and would be deleted
/// With `moves_log`, the caller moves wal/ aside first.
Status check_nothing_to_lose(storage::FileSystem& fs, const std::string& data_dir, bool moves_log = false);

/// For a directory with an identity. FailedPrecondition if only a binary with a newer RocksDB can read its
/// state. A start finds that by itself; this is for commands that do not open the state in its place. It
/// writes nothing.
Status check_state_is_readable(storage::FileSystem& fs, const std::string& data_dir);

/// Removes what a first start or a restore has left that was cut short, and the notes about steps of a former
/// log. Requires check_nothing_to_lose().
Status clear_for_new_member(storage::FileSystem& fs, const std::string& data_dir);

/// Like clear_for_new_member(). With `must_succeed`, check_no_failed_restore() fails until the
/// directory has an identity. --restore-from needs no such mark, because the next start repeats it.
Status begin_restore(storage::FileSystem& fs, const std::string& dir, bool must_succeed);
Status check_no_failed_restore(storage::FileSystem& fs, const std::string& dir);

/// Makes the directory count as empty.
Status give_up_identity(storage::FileSystem& fs, const std::string& dir);

}  // namespace rallypoint::server
