// ReplacedFile: writes a file whose path a user has named, such as a backup or a certificate.
//
// The bytes go to "<file>.part", which is renamed when it is complete and durable. A rename replaces whatever
// has the name, so the path is checked first:
//
//   nothing, or a regular file    is created or replaced
//   a link to a regular file      the link stays and the file is replaced
//   anything else                 is refused
//
// A link must belong to this user or to root, or its owner could choose which file is overwritten. A lock on
// the temporary file keeps two writers apart. Where there is no rename, the file is copied, and only to a new
// name. It blocks, so no event loop of a member may use it.
#pragma once

#include <sys/types.h>

#include <string>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint::storage {

/// Returns the path of the file that a ReplacedFile would replace, or why it would refuse.
Result<std::string> file_to_replace(const std::string& path);

class ReplacedFile {
 public:
  /// Check status() afterwards. The new file gets `mode` without the bits of the umask.
  ReplacedFile(const std::string& path, mode_t mode);
  /// Removes the temporary file unless finish() has renamed it.
  ~ReplacedFile();
  ReplacedFile(const ReplacedFile&) = delete;
  ReplacedFile& operator=(const ReplacedFile&) = delete;

  /// Does nothing after an error.
  void write(std::string_view bytes);
  /// Ends the writing. Call it before temporary_path() is read, which a bucket allows only then.
  Status seal();
  /// Gives the file its name. Call it at most once.
  Status finish();
  /// The first error.
  [[nodiscard]] const Status& status() const { return status_; }
  [[nodiscard]] const std::string& temporary_path() const { return part_; }

 private:
  Status create(const std::string& path, mode_t mode);
  Status sync_and_reopen();
  Status rename_durably();

  std::string path_, part_;
  int descriptor_ = -1;  ///< While it is open, it holds the lock and `part_` is ours.
  bool is_sealed_ = false;
  Status status_;
};

}  // namespace rallypoint::storage
