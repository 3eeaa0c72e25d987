// The plan of `revert`: the writes that return a range of keys to an earlier state, which comes from the
// cluster's history or from a backup. Planning only reads, with the ordinary v3 API.
//
// A plan has its own copy of the values that it will write, so a later compaction does not affect it.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "client/cli/progress_line.h"
#include "client/cli/session.h"
#include "raft/base/status.h"
#include "storage/backup/backup_input.h"
#include "storage/fs/file_system.h"

namespace rallypoint::client::cli {

struct RevertRequest {
  std::string key, range_end;
  int64_t revision = 0;  ///< With a backup, 0 means its last revision.
  std::string backup;    ///< Empty for the cluster's history.
  /// If it is not 0, it is `revision` + 1, and only the keys that it has changed return. They need the next
  /// two options only if they have changed again.
  int64_t undone_revision = 0;
  bool overwrite = false, delete_newer = false, leased = false, orphaned = false;
  bool dry_run = false;  ///< The plan gets no values.
  std::vector<std::string> temporary_folders;
};

/// What happens to a key that differs. If it lacks several options, the last of these fates applies.
enum class KeyFate : uint8_t {
  kRestore,
  kOverwrite,
  kDelete,
  kKeepOrphaned,  ///< It had a lease that has ended.
  kKeepLeased,    ///< It has a lease now, or had one that is still alive.
  kKeepChanged,
  kKeepNewer,
};
inline constexpr size_t kKeyFates = 7;

/// A number of keys, and the first of them.
struct KeyTally {
  static constexpr size_t kExamplesMax = 5;
  void add(const std::string& key) {
    if (++count <= kExamplesMax) examples.push_back(key);
  }
  size_t count = 0;
  std::vector<std::string> examples;
};

/// Holds values in memory, and in a temporary file without a name when they grow large.
class ValueSpool {
 public:
  struct Place {
    uint64_t offset = 0;
    size_t bytes = 0;
  };
  explicit ValueSpool(std::vector<std::string> folders) : folders_(std::move(folders)) {}
  /// Both fail with FailedPrecondition if the file does.
  Result<Place> add(std::string_view value);
  [[nodiscard]] Result<std::string> read(const Place& place) const;

 private:
  Status move_to_file();

  std::vector<std::string> folders_;
  std::unique_ptr<storage::BackupInput> temporary_;
  std::unique_ptr<storage::File> file_;
  uint64_t file_bytes_ = 0;
  std::string newest_;  ///< The bytes that follow those of the file.
};

struct RevertWrite {
  std::string key;
  KeyFate fate = KeyFate::kRestore;  ///< One of the first three.
  int64_t seen_revision = 0;         ///< The key's mod_revision in the cluster, or 0 if it is missing.
  int64_t wanted_revision = 0;       ///< The mod_revision of the value to write.
  int64_t lease = 0;
  ValueSpool::Place value;
};

struct RevertPlan {
  [[nodiscard]] const KeyTally& of(KeyFate fate) const { return fates.at(static_cast<size_t>(fate)); }

  ValueSpool values;
  int64_t wanted_revision = 0;
  int64_t seen_revision = 0;             ///< The cluster's revision when the comparison began.
  std::vector<RevertWrite> writes = {};  ///< In the order of their keys.
  std::array<KeyTally, kKeyFates> fates = {};
  size_t equal = 0;
  size_t with_lease = 0;     ///< Puts that attach a key to its lease.
  size_t without_lease = 0;  ///< Puts of keys whose lease has ended.
};

/// It fails with the errors of reads. FailedPrecondition and DataLoss concern the backup or a temporary file.
Result<RevertPlan> plan_revert(Session& session, const RevertRequest& request, ProgressLine& progress);

/// Returns those of the leases that have expired or were revoked.
Result<std::set<int64_t>> find_ended_leases(Session& session, const std::set<int64_t>& leases);

}  // namespace rallypoint::client::cli
