// Where the files of etcd lie, and what lies in their place. All functions block, and write nothing.
//
//   <data-dir>/member/          etcd's folder, a folder that either etcdutl has restored, or the marker
//   <data-dir>/etcd-member/     etcd's folder, after the marker has taken its place
//   <data-dir>/etcd-wal/        etcd's log, if its --wal-dir was <data-dir>/wal, where our log lies
//   <data-dir>/etcd-member-<n>/, etcd-wal-<n>/   those of earlier imports
//   <data-dir>/etcd-import      see server/lifecycle/migration/etcd_folder.h
//   <data-dir>/etcd-marker, etcd-marker-form, last-restore   see server/lifecycle/migration/etcd_marker.h
//
// Without --data-dir, etcd uses NAME.etcd, so the first two may also lie there.
//
// The member/ of our etcdutl has the backup as snap/db, and a pb::RestoreNote in place of a log.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "server/common/config/options.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/fs/etcd_marker_file.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

inline constexpr const char* kKeptEtcdFolder = "/etcd-member";
inline constexpr const char* kKeptEtcdLog = "/etcd-wal";
/// It lies in member/wal. With this ending, etcd does not take the folder for that of a new member.
inline constexpr const char* kRestoreNoteFile = "rallypoint-restore.wal";

/// False also if that can't be found out.
bool is_known_to_exist(storage::FileSystem& fs, const std::string& path);

/// The data directory, and then NAME.etcd if etcd would use that with the same options.
std::vector<std::string> directories_of_etcd(const Options& options);
/// The folder with data of etcd. If there is none, the folder member/ that etcd would use.
std::string etcd_folder_path(const Options& options, storage::FileSystem& fs);
/// The folder with the log that belongs to `member`. If there is none, the one that etcd would use.
std::string etcd_log_path(const Options& options, storage::FileSystem& fs, const std::string& member);
/// True if the folder of our log has that of etcd.
bool is_etcds_log_in_the_way(storage::FileSystem& fs, const std::string& data_dir);

/// True for a folder with snap/ or wal/ that is no marker. One that can't be read may be such.
bool may_be_etcds_member(storage::FileSystem& fs, const std::string& member);
bool lacks_etcds_database(storage::FileSystem& fs, const std::string& member);
/// FailedPrecondition names the user, the file and the remedy.
Status check_rights_to_read(const std::string& member, const std::string& log_path);

/// Empty unless our etcdutl has written the folder.
std::optional<pb::RestoreNote> read_restore_note(storage::FileSystem& fs, const std::string& member);
/// True if our etcdutl has written the folder together with the data in `data_dir`.
bool is_copy_of_own_restore(storage::FileSystem& fs, const std::string& data_dir, const std::string& member);
/// True if either etcdutl has written the folder, and etcd has not run on it.
bool is_freshly_restored(storage::FileSystem& fs, const std::string& member, const std::string& log_path);

}  // namespace rallypoint::server
