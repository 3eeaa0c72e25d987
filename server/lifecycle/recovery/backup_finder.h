// BackupFinder lists what --restore-from stands for on this machine: a file, a data directory, or in a
// directory of scheduled backups the newest good one of each cluster.
// server/lifecycle/founding/backup_choice.h chooses among the lists of all members.
//
// It blocks, and reads each scheduled backup once. One thread owns it.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "server/common/config/options.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

class BackupFinder {
 public:
  /// `fs` must outlive this object.
  BackupFinder(storage::FileSystem& fs, const Options& options)
      : fs_(fs), path_(options.restore_from), backup_dir_(options.backup_dir) {}

  /// Empty if the path does not exist, or is a directory without a good backup, such as a new volume.
  std::vector<pb::BackupOffer> find();

 private:
  /// Empty if the file is damaged or partial.
  std::optional<pb::BackupOffer> verified(const std::string& file);

  storage::FileSystem& fs_;
  const std::string path_;
  const std::string backup_dir_;
  std::map<std::pair<std::string, uint64_t>, std::optional<pb::BackupOffer>> known_;  ///< by name and size
};

/// True for a directory that is no data directory, ours or etcd's.
bool is_directory_of_backups(storage::FileSystem& fs, const std::string& path);
/// The cluster's id in the name of a scheduled backup, or 0.
uint64_t cluster_in_name_of(const std::string& file);

}  // namespace rallypoint::server
