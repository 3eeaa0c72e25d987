// Opens a database with any supported RocksDB. The old ones return a raw pointer, and the new ones an owner.
#pragma once

#include <rocksdb/db.h>
#include <rocksdb/version.h>

#include <memory>
#include <string>

namespace rallypoint::storage {

enum class RocksAccess { kWrite, kReadOnly };

inline rocksdb::Status open_rocks(const rocksdb::Options& options, const std::string& directory,
                                  RocksAccess access, std::unique_ptr<rocksdb::DB>& db) {
#if ROCKSDB_MAJOR >= 10
  std::unique_ptr<rocksdb::DB> opened;
#else
  rocksdb::DB* opened = nullptr;
#endif
  rocksdb::Status status = access == RocksAccess::kWrite
                               ? rocksdb::DB::Open(options, directory, &opened)
                               : rocksdb::DB::OpenForReadOnly(options, directory, &opened);
  db = std::unique_ptr<rocksdb::DB>(std::move(opened));
  return status;
}

}  // namespace rallypoint::storage
