// BackupInput makes what a user names as a backup into a file that storage/backup/backup.h can read.
//
// A plain file is used where it is. The standard input ("-"), a pipe, and a file that is compressed with gzip
// or zstd are unpacked into a temporary file, because a database is not read from front to back. The content
// decides, not the name. It blocks, and needs bounded memory.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::storage {

class BackupInput {
 public:
  /// A temporary file goes into the first of `folders` that can be written. FailedPrecondition: the input
  /// can't be read or unpacked. DataLoss: its compression is damaged.
  static Result<std::unique_ptr<BackupInput>> open(const std::string& name,
                                                   const std::vector<std::string>& folders);
  /// Makes an empty temporary file for the copy of a backup that passes through this process.
  static Result<std::unique_ptr<BackupInput>> create(const std::string& name,
                                                     const std::vector<std::string>& folders);
  BackupInput(const BackupInput&) = delete;
  BackupInput& operator=(const BackupInput&) = delete;
  ~BackupInput();

  /// Requires create(). FailedPrecondition also if the copy would take more than half of the free space,
  /// because a member may need that disk.
  Status append(std::string_view bytes);

  /// It can be opened as long as this object lives.
  [[nodiscard]] const std::string& path() const { return path_; }
  /// Returns an error about path() with the name that the user knows.
  [[nodiscard]] Status with_users_name(const Status& status) const;

 private:
  explicit BackupInput(const std::string& name);
  Status unpack(int input, const std::vector<std::string>& folders);
  Status create_temporary(const std::vector<std::string>& folders);

  std::string name_;  ///< for messages
  std::string path_;
  int temporary_ = -1;
  bool must_remove_ = false;  ///< The temporary file still has a name.
};

}  // namespace rallypoint::storage
