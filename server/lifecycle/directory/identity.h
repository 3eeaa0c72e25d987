// The small files that say whose a data directory is, and its lock. server/lifecycle/directory/bootstrap.h
// lists all files.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "server/common/config/options.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

inline constexpr const char* kIdentityFile = "identity";
/// Without an identity, it says that the log and the state are empty, whatever their files look like.
inline constexpr const char* kFirstStartFile = "first-start";
/// A pb::WayBack. The member keeps its data and does not vote (server/lifecycle/founding/hold.h).
inline constexpr const char* kStoppedFile = "STOPPED";
/// A command has left it for the member (server/lifecycle/recovery/operator_request.h).
inline constexpr const char* kRecoverFile = "RECOVER";
/// Why the member has not carried out the last one.
inline constexpr const char* kRefusalFile = "last-refusal";
/// The member's last answer to a query. It keeps the receipts over a restart.
inline constexpr const char* kPeersFile = "known-peers";
/// Which data of etcd the member's data has replaced (server/lifecycle/migration/etcd_folder.h).
inline constexpr const char* kEtcdImportFile = "etcd-import";
/// Whether the marker that stops etcd has stood (server/lifecycle/migration/etcd_marker.h).
inline constexpr const char* kEtcdMarkerFile = "etcd-marker";
/// It exists while the marker must be a file and not a directory.
inline constexpr const char* kMarkerFormFile = "etcd-marker-form";
/// Where the last restore in place of the marker has put the former data.
inline constexpr const char* kLastRestoreFile = "last-restore";
/// A restore that is about to replace the member's data (server/lifecycle/recovery/replacement.h).
inline constexpr const char* kReplacementFolder = "restored-data";

/// True for the entries that a member makes in its data directory, also while they are unfinished.
bool is_members_file(std::string_view name);

struct Identity {
  uint64_t cluster_id = 0;
  NodeId member;
  DirectoryId directory;
  std::string name;
};
Identity identity_of(const pb::Identity& file);
/// False for a directory that is restored, or in the middle of a change.
bool is_members(const pb::Identity& file);

/// Empty if there is no such file.
Result<std::optional<pb::Identity>> read_identity(storage::FileSystem& fs, const std::string& data_dir);
/// Empty also if the file is damaged.
pb::Identity read_identity_or_empty(storage::FileSystem& fs, const std::string& data_dir);
/// Durable when it returns OK. It sets the version.
Status write_identity(storage::FileSystem& fs, const std::string& data_dir, pb::Identity file);

/// The file is not synced. Without it, a member only knows less. So errors are not reported.
void write_peers_file(storage::FileSystem& fs, const std::string& data_dir, const pb::ClusterAnswer& own);
std::optional<pb::ClusterAnswer> read_peers_file(storage::FileSystem& fs, const std::string& data_dir);

/// Keeps the directory's lock; released by the kernel when the process ends, however it ends.
class DirectoryLock {
 public:
  /// FailedPrecondition if another process holds it; `advice` ends that message.
  static Result<std::unique_ptr<DirectoryLock>> acquire(
      const std::string& directory,
      const std::string& advice = "stop that one, or give this one another --data-dir");
  /// Makes the directory first.
  static Result<std::unique_ptr<DirectoryLock>> create(storage::FileSystem& fs, const std::string& directory);
  /// True if a member runs on the directory. It makes no file.
  static bool is_held(const std::string& directory);
  ~DirectoryLock();

 private:
  explicit DirectoryLock(int fd) : fd_(fd) {}
  int fd_;
};

/// FailedPrecondition if the directory is no member's.
Result<Identity> read_member_identity(storage::FileSystem& fs, const std::string& data_dir);

/// The directory of a member that does not run, for commands that work on its files.
struct StoppedMember {
  std::unique_ptr<DirectoryLock> lock;
  Identity identity;
};
/// Fails if the directory is no member's, or if the member runs.
Result<StoppedMember> open_stopped_member(storage::FileSystem& fs, const std::string& data_dir);

/// Never 0.
uint64_t random_id();

/// How a cluster lists a member, but for its id.
pb::ClusterInfo::Member listed_as(const std::string& name, const std::vector<Url>& urls);

}  // namespace rallypoint::server
