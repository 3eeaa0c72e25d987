#include "server/lifecycle/recovery/evidence.h"

#include <algorithm>

#include "raft/base/shell_word.h"
#include "server/lifecycle/backups/backup_directory.h"

namespace rallypoint::server {

std::string evidence_of_data(const Options& options, storage::FileSystem& fs) {
  if (!options.restore_from.empty()) return "";
  const auto is_backup = [](const std::string& text) {
    const std::optional<BackupName> name = BackupName::parse(text);
    return name && name->writer == 0;
  };
  if (!options.backup_dir.empty())
    if (const auto names = fs.list(options.backup_dir);
        names.is_ok() && std::ranges::any_of(*names, is_backup))
      return options.data_dir + " has no data, but --backup-dir has backups of an earlier cluster, so this " +
             "member founds no empty one. Check --data-dir and its volume. If the data is lost, start all " +
             "members with --restore-from " + shell_word(options.backup_dir) +
             ". To begin anew, move the backups away, or give another --backup-dir";
  if (!options.import_etcd_data) return "";
  return "--import-etcd-data finds no data of etcd in " + options.data_dir +
         ", so this member founds no empty cluster. Give the --data-dir of etcd, and check its volume. To " +
         "begin without the keys of etcd, remove that option";
}

}  // namespace rallypoint::server
