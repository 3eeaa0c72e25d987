// Recognizes a database that a newer RocksDB has written and that the linked one can't read.
//
// Each distribution links its own RocksDB, and a newer one may write what an older one takes for corruption,
// even with the same table format. For example, when 9.10 compacts a range deletion that spans several
// tables, it may record a table's bound with a key type that 7.8 does not know (rocksdb#14101). No option
// prevents that. Such data is sound, so the operator must not be told that it is damaged.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/status.h"

namespace rallypoint::storage {

/// FailedPrecondition, with the way back, if the RocksDB that last opened `directory` is newer than the
/// linked one, and this one can't read its manifest or one of its tables. OK in all other cases, also if
/// there is no database. It writes nothing and takes no lock.
Status check_rocks_version(const std::string& directory);

/// The linked version as one number. A binary with the same or a higher one can read this one's files.
uint32_t rocks_files_format();

}  // namespace rallypoint::storage
