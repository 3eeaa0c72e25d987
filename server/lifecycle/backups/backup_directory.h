// BackupDirectory: the scheduled backups of one cluster in a directory that others may use too.
//
//   backup-20260131T020000Z-<cluster id>-17.db                    complete and verified
//   backup-20260131T030000Z-<cluster id>-18.db.<member id>.part   being written, or left by a crash
//
// The number orders the files, because a wall clock can jump. Files with any other name, such as those of
// another cluster, are never touched. A cluster that is founded anew or restored has a new id.
//
// A bucket may have no rename (storage/fs/bucket.h). A backup is then verified in a local file, and copied to
// its final name, while an empty .part file tells the other members of the work. So a crash can leave a
// partial file with a final name. Like a damaged file, it fails the check and does not count.
//
// It blocks. One thread owns it.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "storage/backup/backup.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

struct BackupName {
  uint64_t number = 0;
  int64_t unix_s = 0;  ///< when it was begun, by the clock of its writer
  uint64_t cluster_id = 0;
  uint64_t writer = 0;  ///< a member's id while the file is unfinished, and otherwise 0

  [[nodiscard]] std::string text() const;
  /// Accepts only what text() returns.
  static std::optional<BackupName> parse(const std::string& text);
  auto operator<=>(const BackupName&) const = default;
};

/// Passes the bytes of a backup to its argument, piece by piece, and stops at the first error.
using BackupSource = std::function<Status(const std::function<Status(std::string_view)>&)>;

class BackupDirectory {
 public:
  /// A file that does not seem to have changed is read again after this time.
  static constexpr Duration kVerifiedFor = Duration::seconds(24 * 3600);

  /// A file is good if it passes `check`. `is_cancelled` is asked very often, so it can also pace the work.
  /// `local_file` is needed only if the directory has no rename. What a crash has left there is removed.
  BackupDirectory(storage::FileSystem& fs, std::string path, uint64_t cluster_id, storage::BackupCheck check,
                  std::function<bool()> is_cancelled, std::string local_file = {});

  /// Returns the cluster's files, also unfinished ones, the newest first. It creates the directory.
  Result<std::vector<BackupName>> list();
  /// Reads a complete file unless its result is known. It logs a bad one.
  bool is_good(const BackupName& name, Instant now);
  /// For a complete file that its writer has just verified.
  void note_good(const BackupName& name, Instant now);
  /// Writes the file `unfinished`, verifies it, and gives it its final name. A failure leaves nothing
  /// that can be removed.
  Result<BackupName> save(const BackupName& unfinished, const BackupSource& source, Instant now);
  /// Removes the complete files that are older than the newest `keep` good ones.
  Status keep_only(uint64_t keep, Instant now);
  Status remove(const BackupName& name);
  /// It changes when the file is written to.
  [[nodiscard]] std::pair<uint64_t, int64_t> stamp_of(const BackupName& name) const;
  [[nodiscard]] std::string path_of(const BackupName& name) const { return path_ + "/" + name.text(); }

 private:
  struct Verdict {
    bool is_good = false;
    std::pair<uint64_t, int64_t> stamp;
    Instant valid_until;
  };
  Status write(const std::string& path, const BackupSource& source);
  Status check(const std::string& path);
  Status save_and_rename(const BackupName& unfinished, const BackupName& name, const BackupSource& source);
  Status save_and_copy(const BackupName& name, const BackupSource& source);
  Status remove_file(const std::string& path);

  storage::FileSystem& fs_;
  const std::string path_;
  const uint64_t cluster_id_;
  const storage::BackupCheck check_;
  const std::function<bool()> is_cancelled_;
  const std::string local_file_;
  bool was_rename_refused_ = false;
  std::map<BackupName, Verdict> verdicts_;  ///< only of files that exist
};

}  // namespace rallypoint::server
