#include "server/lifecycle/migration/etcd_folder.h"

#include <algorithm>
#include <filesystem>
#include <string_view>
#include <utility>

#include "raft/base/shell_word.h"
#include "server/common/system/checked_file.h"
#include "server/common/system/mounts.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/migration/etcd_import.h"
#include "storage/backup/etcd_schema.h"
#include "storage/snapshot/etcd_database.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kImportBegun = "begun ";
constexpr std::string_view kImportDone = "done ";

struct ImportRecord {
  ImportStage stage = ImportStage::kNone;
  std::string fingerprint = {};
};

/// A record that can't be read matches no database.
ImportRecord read_import_record(storage::FileSystem& fs, const std::string& data_dir) {
  const Result<std::string> text = read_checked_file(fs, data_dir, kEtcdImportFile);
  if (text.status().code() == Code::kNotFound) return {};
  if (!text.is_ok()) return {ImportStage::kDone};
  return {text->starts_with(kImportBegun) ? ImportStage::kBegun : ImportStage::kDone,
          text->substr(text->find(' ') + 1)};
}

Status etcd_found(storage::FileSystem& fs, const std::string& member, const std::string& how_to_start) {
  const std::string database = member + "/snap/db";
  const std::string advice = lacks_etcds_database(fs, member)
                                 ? "It has no " + database + " from which --import-etcd-data could take keys"
                                 : "To take its keys over, stop etcd and start all members with " +
                                       how_to_start + ", or run `rallypoint snapshot restore " +
                                       shell_word(database) + " --data-dir NEW`";
  return Status::failed_precondition(member + " holds data of etcd, which a new store would leave unused. " +
                                     advice + ". To begin without the keys of etcd, rename that folder");
}

Status check_is_not_etcds_member(storage::FileSystem& fs, const std::string& data_dir) {
  const Result<bool> exists = fs.exists(data_dir + "/snap/db");
  if (!exists.is_ok() || !*exists) return exists.status();
  if (storage::is_etcd_marker(fs, data_dir))
    return Status::failed_precondition(
        data_dir + " lies in the data directory of a member; give that one as --data-dir");
  return etcd_found(fs, data_dir, "--import-etcd-data and the --data-dir of etcd, which contains member/");
}

std::filesystem::path normal_data_dir(const Options& options) {
  const std::filesystem::path path = std::filesystem::path(options.data_dir).lexically_normal();
  return path.has_filename() ? path : path.parent_path();
}

Status wrong_data_dir(const std::string& data_dir, const std::string& other) {
  return Status::failed_precondition("--import-etcd-data finds no data of etcd in " + data_dir + ", but " +
                                     other + " has some. To use that, give --data-dir=" + shell_word(other) +
                                     ". To begin without it, remove --import-etcd-data");
}

/// A member without etcd's data may join others. But if that data is close by, --data-dir or --name is more
/// likely wrong.
Status check_no_etcd_data_nearby(const Options& options, storage::FileSystem& fs) {
  const std::filesystem::path own = normal_data_dir(options);
  std::vector<std::string> folders = {options.data_dir};
  // The directories beside that of a founder may belong to the other founders.
  if (options.initial_cluster.size() <= 1 && !options.asks_to_join())
    folders.push_back(own.has_parent_path() ? own.parent_path().string() : ".");
  for (const std::string& folder : folders) {
    Result<std::vector<std::string>> names = fs.list(folder);
    if (!names.is_ok()) continue;
    std::ranges::sort(*names);
    for (const std::string& name : *names) {
      const std::string other = std::filesystem::path(folder) / name;
      const bool is_imported = storage::is_etcd_marker(fs, other + "/member");
      if (is_known_to_exist(fs, other + (is_imported ? kKeptEtcdFolder : "/member/snap/db")))
        return wrong_data_dir(options.data_dir, other);
    }
  }
  return Status::ok();
}

std::string how_to_import_again(const std::string& member, const std::string& data_dir) {
  return (member.ends_with(kKeptEtcdFolder)
              ? "run `rallypoint undo-import --data-dir " + shell_word(data_dir) + "`"
              : "move all but member/ out of " + data_dir) +
         " on all members, and start them with --import-etcd-data";
}

/// A copy of member/ holds all data of etcd, and none of ours. NAME.etcd has the marker of NAME.rallypoint.
bool has_stray_marker(const Options& options, storage::FileSystem& fs) {
  std::filesystem::path directory = normal_data_dir(options);
  if (!storage::is_etcd_marker(fs, options.data_dir + "/member") ||
      is_known_to_exist(fs, options.data_dir + "/" + kEtcdMarkerFile))
    return false;
  return directory.extension() != ".etcd" ||
         !is_known_to_exist(fs, directory.replace_extension(".rallypoint"));
}

Status check_unchanged_since_import(storage::FileSystem& fs, const std::string& data_dir,
                                    const std::string& member, const ImportRecord& record) {
  if (const Status rights = check_rights_to_read(member, member + "/wal"); !rights.is_ok())
    return {rights.code(), rights.message() + ". It was imported, so you can also move it away"};
  const Result<std::string> fingerprint = fingerprint_of_etcd_folder(fs, member);
  if (!fingerprint.is_ok())
    return {fingerprint.status().code(), "can't tell whether etcd has run on " + member +
                                             " after the import: " + fingerprint.status().message() +
                                             ". To keep the data of Rallypoint, move that folder away"};
  return *fingerprint == record.fingerprint ? Status::ok() : etcd_ran_again(member, data_dir);
}

Result<EtcdFolder> offer_etcd_folder(const Options& options, storage::FileSystem& fs, EtcdFolder folder,
                                     int64_t now_unix_s) {
  const std::string log_path = etcd_log_path(options, fs, folder.path);
  RALLY_RETURN_IF_ERROR(check_rights_to_read(folder.path, log_path));
  const Result<std::string> fingerprint = fingerprint_of_etcd_folder(fs, folder.path);
  RALLY_RETURN_IF_ERROR(check_etcd_is_stopped(folder.path + "/snap/db"));
  auto data =
      fingerprint.is_ok() ? read_etcd_data(fs, folder.path, log_path, now_unix_s) : fingerprint.status();
  if (!data.is_ok())
    return Status(data.status().code(),
                  "--import-etcd-data can't use " + folder.path + ": " + data.status().message() +
                      ". If a majority of etcd's members have their data, move this folder away");
  folder.fingerprint = *fingerprint;
  folder.data = std::move(*data);
  folder.use = EtcdFolder::Use::kOffered;
  return folder;
}

}  // namespace

std::string EtcdFolder::note(const Options& options) const {
  if (use == Use::kImported) return path + " was imported before, so it is not used and can be deleted";
  if (use != Use::kIgnored) return {};
  return path + " holds data of etcd, which is not imported, because " + options.data_dir +
         " has data of Rallypoint. To use that of etcd instead, stop all members, " +
         how_to_import_again(path, options.data_dir);
}

std::string EtcdFolder::advice_without_data(const Options& options) const {
  const std::string only_joins =
      ", so this member only joins a running cluster. If none is left, restore a backup. ";
  if (use == Use::kStrayMarker)
    return path + " is only the marker that stops etcd. The data that was beside it is gone" + only_joins +
           "To begin with an empty cluster, delete that folder";
  if (use != Use::kImported) return {};
  return path + " was imported before, and the data that has replaced it is gone" + only_joins +
         "To return to the older data of that folder, " + how_to_import_again(path, options.data_dir);
}

Status etcd_ran_again(const std::string& member, const std::string& data_dir) {
  return Status::failed_precondition(
      "etcd has run again on " + member +
      " after the import or a backup, or that folder was replaced, so each side may have writes that the "
      "other lacks. To keep the data of Rallypoint, move that folder away. To keep the data of etcd, stop "
      "all "
      "members, move all but member/ out of " +
      data_dir + " on each, and start them with --import-etcd-data");
}

Status check_other_default_directory(const Options& options, storage::FileSystem& fs) {
  std::filesystem::path other = normal_data_dir(options);
  const bool is_default = options.data_dir == default_data_dir(options.name);
  if (!is_default && other.extension() != ".etcd") return Status::ok();
  other.replace_extension(is_default ? ".etcd" : ".rallypoint");
  // Earlier releases start beside a directory that no import has written, so only an import counts.
  if (!is_known_to_exist(fs, other / kEtcdImportFile) || !is_known_to_exist(fs, other / kIdentityFile))
    return Status::ok();
  return Status::failed_precondition(
      other.string() + " holds data of Rallypoint, which a start in " + options.data_dir +
      " would leave unused. To go on with it, give --data-dir=" + shell_word(other.string()) +
      ". To begin without it, rename that directory");
}

Result<EtcdFolder> examine_etcd_folder(const Options& options, storage::FileSystem& fs, bool has_identity,
                                       int64_t now_unix_s) {
  const std::string& dir = options.data_dir;
  if (!has_identity) RALLY_RETURN_IF_ERROR(check_is_not_etcds_member(fs, dir));
  if (!has_identity) RALLY_RETURN_IF_ERROR(check_other_default_directory(options, fs));
  EtcdFolder folder{.path = etcd_folder_path(options, fs)};
  const std::string& member = folder.path;
  const ImportRecord record = read_import_record(fs, dir);
  folder.stage = record.stage;
  if (!may_be_etcds_member(fs, member)) {
    if (!has_identity && has_stray_marker(options, fs))
      return EtcdFolder{EtcdFolder::Use::kStrayMarker, dir + "/member", record.stage};
    if (options.import_etcd_data && !has_identity && options.restore_from.empty())
      RALLY_RETURN_IF_ERROR(check_no_etcd_data_nearby(options, fs));
    return folder;
  }
  if (has_identity && (lacks_etcds_database(fs, member) || is_copy_of_own_restore(fs, dir, member)))
    return folder;
  if (has_identity && record.stage == ImportStage::kNone) {
    folder.use = EtcdFolder::Use::kIgnored;
    return folder;
  }
  const bool is_imported = has_identity || record.stage == ImportStage::kDone;
  if (lacks_etcds_database(fs, member) || (!is_imported && !options.import_etcd_data))
    return etcd_found(fs, member, "--import-etcd-data (ETCD_IMPORT_ETCD_DATA=true)");
  if (!is_imported) return offer_etcd_folder(options, fs, std::move(folder), now_unix_s);
  // etcd does not run on the folder that was kept, and its damage must not stop a member.
  if (!member.ends_with(kKeptEtcdFolder))
    RALLY_RETURN_IF_ERROR(check_unchanged_since_import(fs, dir, member, record));
  folder.fingerprint = record.fingerprint;
  folder.use = EtcdFolder::Use::kImported;
  return folder;
}

Status check_no_etcd_data(storage::FileSystem& fs, const std::string& data_dir) {
  const std::string member = data_dir + "/member";
  if (may_be_etcds_member(fs, member) && stage_of_import(fs, data_dir, member) != ImportStage::kDone &&
      !read_restore_note(fs, member))
    return etcd_found(fs, member, "--import-etcd-data");
  return check_is_not_etcds_member(fs, data_dir);
}

Result<std::string> fingerprint_of_etcd_folder(storage::FileSystem& fs, const std::string& member) {
  const auto database = storage::EtcdDatabase::open(fs, member + "/snap/db");
  // Our etcdutl also restores backups from before etcd's format.
  if (const auto note = database.is_ok() ? std::nullopt : read_restore_note(fs, member))
    return std::to_string(note->directory_id());
  if (!database.is_ok()) return database.status();
  uint64_t sum = 0;
  const auto add = [&](std::string_view key, std::string_view value) {
    sum += storage::etcd_schema::checksum_of_pair(key, value);
    return Status::ok();
  };
  for (const std::string_view bucket : {storage::etcd_schema::kOwn, storage::etcd_schema::kMeta})
    RALLY_RETURN_IF_ERROR(database->scan(bucket, add));
  return std::to_string(database->transaction()) + "-" + std::to_string(sum);
}

ImportStage stage_of_import(storage::FileSystem& fs, const std::string& data_dir, const std::string& member) {
  const ImportRecord record = read_import_record(fs, data_dir);
  if (record.stage == ImportStage::kNone) return record.stage;
  const Result<std::string> fingerprint = fingerprint_of_etcd_folder(fs, member);
  return fingerprint.is_ok() && *fingerprint == record.fingerprint ? record.stage : ImportStage::kNone;
}

Status record_import(storage::FileSystem& fs, const std::string& data_dir, ImportStage stage,
                     const std::string& fingerprint) {
  const std::string_view word = stage == ImportStage::kBegun ? kImportBegun : kImportDone;
  return write_checked_file(fs, data_dir, kEtcdImportFile, std::string(word) + fingerprint);
}

Status check_ready_for_new_member(storage::FileSystem& fs, const std::string& data_dir, bool imports) {
  const bool moves_log = imports && is_etcds_log_in_the_way(fs, data_dir);
  std::error_code ignored;
  const std::string log_path = std::filesystem::canonical(data_dir, ignored) / "wal";
  if (const std::optional<Mount> mount = moves_log ? mount_of(log_path) : std::nullopt;
      mount && mount->mount_point == log_path)
    return Status::failed_precondition(log_path +
                                       " has the log of etcd, and can't be moved aside, because it is a "
                                       "mount point. Mount it at another path, and give that as --wal-dir");
  return check_nothing_to_lose(fs, data_dir, moves_log);
}

}  // namespace rallypoint::server
