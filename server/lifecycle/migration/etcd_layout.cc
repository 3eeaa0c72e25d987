#include "server/lifecycle/migration/etcd_layout.h"

#include <unistd.h>
#include <algorithm>
#include <cerrno>
#include <filesystem>

#include "raft/base/shell_word.h"
#include "server/common/system/checked_file.h"
#include "server/lifecycle/directory/identity.h"
#include "storage/etcd_files/etcd_log.h"

namespace rallypoint::server {

bool is_known_to_exist(storage::FileSystem& fs, const std::string& path) {
  const Result<bool> exists = fs.exists(path);
  return exists.is_ok() && *exists;
}

std::vector<std::string> directories_of_etcd(const Options& options) {
  if (options.data_dir != default_data_dir(options.name)) return {options.data_dir};
  return {options.data_dir, "./" + options.name + ".etcd"};
}

std::string etcd_folder_path(const Options& options, storage::FileSystem& fs) {
  const std::vector<std::string> directories = directories_of_etcd(options);
  // A crash may have left an unfinished marker beside the folder that was kept.
  for (const bool needs_database : {true, false})
    for (const char* name : {"/member", kKeptEtcdFolder})
      for (const std::string& directory : directories)
        if (std::string path = directory + name;
            may_be_etcds_member(fs, path) && !(needs_database && lacks_etcds_database(fs, path)))
          return path;
  return directories.back() + "/member";
}

std::string etcd_log_path(const Options& options, storage::FileSystem& fs, const std::string& member) {
  std::string inside = member + "/wal";
  // A restore without --wal-dir leaves the log of the former cluster in that folder.
  if (is_freshly_restored(fs, member, inside)) return inside;
  // With --wal-dir, a log in member/ is an old copy, also after the import has moved the right one aside.
  const std::string kept = options.data_dir + kKeptEtcdLog;
  for (const std::string& path : {options.etcd_wal_dir, options.etcd_wal_dir.empty() ? inside : kept, inside,
                                  options.data_dir + "/wal", kept})
    if (!path.empty() && storage::has_etcd_log(fs, path)) return path;
  return options.etcd_wal_dir.empty() ? inside : options.etcd_wal_dir;
}

bool is_etcds_log_in_the_way(storage::FileSystem& fs, const std::string& data_dir) {
  return storage::has_etcd_log(fs, data_dir + "/wal");
}

bool may_be_etcds_member(storage::FileSystem& fs, const std::string& member) {
  if (storage::is_etcd_marker(fs, member)) return false;
  return std::ranges::any_of(std::initializer_list<const char*>{"/snap", "/wal"}, [&](const char* part) {
    const Result<bool> exists = fs.exists(member + part);
    return !exists.is_ok() || *exists;
  });
}

bool lacks_etcds_database(storage::FileSystem& fs, const std::string& member) {
  const Result<bool> exists = fs.exists(member + "/snap/db");
  return exists.is_ok() && !*exists;
}

std::optional<pb::RestoreNote> read_restore_note(storage::FileSystem& fs, const std::string& member) {
  const Result<std::string> bytes = read_checked_file(fs, member + "/wal", kRestoreNoteFile);
  if (pb::RestoreNote note; bytes.is_ok() && note.ParseFromString(*bytes)) return note;
  return std::nullopt;
}

bool is_copy_of_own_restore(storage::FileSystem& fs, const std::string& data_dir, const std::string& member) {
  const std::optional<pb::RestoreNote> note = read_restore_note(fs, member);
  return note && read_identity_or_empty(fs, data_dir).directory_id() == note->directory_id();
}

bool is_freshly_restored(storage::FileSystem& fs, const std::string& member, const std::string& log_path) {
  if (!may_be_etcds_member(fs, member)) return false;
  if (read_restore_note(fs, member)) return true;
  const size_t entries = storage::members_of_unused_etcd_log(fs, log_path).size();
  // An etcd that has never had a leader has such a log too, but only etcdutl adds a snapshot.
  if (const auto snapshot =
          entries == 0 ? storage::EtcdSnapshot() : storage::read_etcd_snapshot(fs, member + "/snap");
      snapshot.is_ok() && snapshot->index == 0)
    return false;
  // etcd may have run with a copy of the log. If the database is damaged, the import says so.
  const auto database = storage::EtcdDatabase::open(fs, member + "/snap/db");
  const auto saved = database.is_ok() ? storage::read_saved_index(*database) : database.status();
  return !saved.is_ok() || saved->index <= entries;
}

/// etcd makes its files for its own user only, and its image runs as root.
Status check_rights_to_read(const std::string& member, const std::string& log_path) {
  std::vector<std::string> paths = {member + "/snap/db", member + "/snap", log_path};
  for (const std::string& part : {member + "/snap", log_path}) {
    std::error_code error;
    for (std::filesystem::directory_iterator it(part, error), end; !error && it != end; it.increment(error))
      if (it->path().extension() == ".wal" || it->path().extension() == ".snap") paths.push_back(it->path());
  }
  const auto denied = std::ranges::find_if(
      paths, [](const std::string& path) { return ::access(path.c_str(), R_OK) != 0 && errno == EACCES; });
  if (denied == paths.end()) return Status::ok();
  const std::string user = std::to_string(::geteuid());
  return Status::failed_precondition(member + " holds data of etcd, but the user " + user + " can't read " +
                                     *denied + ". Run this member as the user of etcd, or run `chown -R " +
                                     user + " " +
                                     shell_word(denied->starts_with(member) ? member : log_path) + "`");
}

}  // namespace rallypoint::server
