#include "storage/engine/rocks_private_files.h"

#include <rocksdb/file_system.h>
#include <sys/stat.h>

#include <memory>
#include <string>

#include "raft/base/file_modes.h"

namespace rallypoint::storage {
namespace {

/// A file is open to others for a moment, but it is empty then and its directory is closed to them.
class PrivateRocksFiles final : public rocksdb::FileSystemWrapper {
 public:
  PrivateRocksFiles() : FileSystemWrapper(rocksdb::FileSystem::Default()) {}
  [[nodiscard]] const char* Name() const override { return "PrivateFiles"; }

  rocksdb::IOStatus NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                    std::unique_ptr<rocksdb::FSWritableFile>* file,
                                    rocksdb::IODebugContext* debug) override {
    return made_private(path, target()->NewWritableFile(path, options, file, debug));
  }
  rocksdb::IOStatus LockFile(const std::string& path, const rocksdb::IOOptions& options,
                             rocksdb::FileLock** lock, rocksdb::IODebugContext* debug) override {
    return made_private(path, target()->LockFile(path, options, lock, debug));
  }

 private:
  static rocksdb::IOStatus made_private(const std::string& path, rocksdb::IOStatus status) {
    if (status.ok())
      ::chmod(path.c_str(), file_modes::for_file());  // It fails on a file system without modes.
    return status;
  }
};

}  // namespace

rocksdb::Env* private_files_environment() {
  static rocksdb::Env* const environment =
      rocksdb::NewCompositeEnv(std::make_shared<PrivateRocksFiles>()).release();
  return environment;
}

}  // namespace rallypoint::storage
