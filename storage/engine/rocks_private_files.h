// RocksDB creates its files with the mode 0644. The umask could change that, but it would also close the
// process's Unix sockets to other users.
#pragma once

#include <rocksdb/env.h>

namespace rallypoint::storage {

/// The default environment, except that new files have the mode of file_modes.h. It is never destroyed.
rocksdb::Env* private_files_environment();

}  // namespace rallypoint::storage
