#include "server/migration/etcd_folder.h"

#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <string_view>
#include <utility>

#include "server/directory/identity.h"
#include "server/migration/etcd_import.h"
#include "server/migration/etcd_offer.h"
#include "server/system/checked_file.h"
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

/// `member` is what etcd calls so: a directory with its snap/ and wal/. One that can't be read may be such.
bool may_be_etcds_member(storage::FileSystem& fs, const std::string& member) {
  return std::ranges::any_of(std::initializer_list<const char*>{"/snap", "/wal"}, [&](const char* part) {
    const Result<bool> exists = fs.exists(member + part);
    return !exists.is_ok() || *exists;
  });
}

bool lacks_etcds_database(storage::FileSystem& fs, const std::string& member) {
  const Result<bool> exists = fs.exists(member + "/snap/db");
  return exists.is_ok() && !*exists;
}

/// etcd makes its files for its own user only, and its image runs as root.
Status check_rights_to_read(const std::string& member) {
  std::vector<std::string> paths = {member + "/snap/db", member + "/snap", member + "/wal"};
  for (const char* part : {"/snap", "/wal"}) {
    std::error_code error;
    for (std::filesystem::directory_iterator it(member + part, error), end; !error && it != end;
         it.increment(error))
      if (it->path().extension() == ".wal" || it->path().extension() == ".snap") paths.push_back(it->path());
  }
  const auto denied = std::ranges::find_if(
      paths, [](const std::string& path) { return ::access(path.c_str(), R_OK) != 0 && errno == EACCES; });
  if (denied == paths.end()) return Status::ok();
  const std::string user = std::to_string(::geteuid());
  return Status::failed_precondition(member + " holds data of etcd, but the user " + user + " can't read " +
                                     *denied + ". Run this member as the user of etcd, or run `chown -R " +
                                     user + " " + member + "`");
}

Status etcd_found(storage::FileSystem& fs, const std::string& member, const std::string& how_to_start) {
  const std::string database = member + "/snap/db";
  const std::string advice = lacks_etcds_database(fs, member)
                                 ? "It has no " + database + " from which --import-etcd-data could take keys"
                                 : "To take its keys over, stop etcd and start all members with " +
                                       how_to_start + ", or run `rallypoint snapshot restore " + database +
                                       " --data-dir NEW`";
  return Status::failed_precondition(member + " holds data of etcd, which a new store would leave unused. " +
                                     advice + ". To begin without the keys of etcd, rename that folder");
}

Status check_is_not_etcds_member(storage::FileSystem& fs, const std::string& data_dir) {
  const Result<bool> exists = fs.exists(data_dir + "/snap/db");
  if (!exists.is_ok() || !*exists) return exists.status();
  return etcd_found(fs, data_dir, "--import-etcd-data and the --data-dir of etcd, which contains member/");
}

Status etcd_ran_again(const std::string& member, const std::string& data_dir) {
  return Status::failed_precondition("etcd has run again on " + member +
                                     " after the import, or that folder was replaced, so each side may have "
                                     "writes that the other lacks. To keep "
                                     "the data of Rallypoint, move that folder away. To keep the data of "
                                     "etcd, stop all members, move all but "
                                     "member/ out of " +
                                     data_dir + " on each, and start them with --import-etcd-data");
}

bool is_known_to_exist(storage::FileSystem& fs, const std::string& path) {
  const Result<bool> exists = fs.exists(path);
  return exists.is_ok() && *exists;
}

std::filesystem::path normal_data_dir(const Options& options) {
  const std::filesystem::path path = std::filesystem::path(options.data_dir).lexically_normal();
  return path.has_filename() ? path : path.parent_path();
}

Status wrong_data_dir(const std::string& data_dir, const std::string& other) {
  return Status::failed_precondition("--import-etcd-data finds no data of etcd in " + data_dir + ", but " +
                                     other + " has some. To use that, give --data-dir=" + other +
                                     ". To begin without it, remove --import-etcd-data");
}

/// --import-etcd-data may stay in the file of a service that begins anew, so it need not find data. But if
/// etcd's data is close by, --data-dir or --name is more likely wrong.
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
    for (const std::string& name : *names)
      if (const std::string other = std::filesystem::path(folder) / name;
          is_known_to_exist(fs, other + "/member/snap/db"))
        return wrong_data_dir(options.data_dir, other);
  }
  return Status::ok();
}

}  // namespace

std::string EtcdFolder::note(const Options& options) const {
  if (use == Use::kImported) return path + " was imported before, so it is not used and can be deleted";
  if (use != Use::kIgnored) return {};
  return path + " holds data of etcd, which is not imported, because " + options.data_dir +
         " has data of Rallypoint. To use that of etcd instead, stop all members, move all but member/ out "
         "of "
         "their data directories, and start them with --import-etcd-data";
}

std::string etcd_folder_path(const Options& options, storage::FileSystem& fs) {
  const std::string inside = options.data_dir + "/member";
  const bool is_default = options.data_dir == default_data_dir(options.name);
  return is_default && !may_be_etcds_member(fs, inside) ? "./" + options.name + ".etcd/member" : inside;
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
      " would leave unused. To go on with it, give --data-dir=" + other.string() +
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
    if (options.import_etcd_data && !has_identity && options.restore_from.empty())
      RALLY_RETURN_IF_ERROR(check_no_etcd_data_nearby(options, fs));
    return folder;
  }
  if (has_identity && lacks_etcds_database(fs, member)) return folder;
  if (has_identity && record.stage == ImportStage::kNone) {
    folder.use = EtcdFolder::Use::kIgnored;
    return folder;
  }
  const bool is_imported = has_identity || record.stage == ImportStage::kDone;
  if (lacks_etcds_database(fs, member) || (!is_imported && !options.import_etcd_data))
    return etcd_found(fs, member, "--import-etcd-data (ETCD_IMPORT_ETCD_DATA=true)");
  if (const Status rights = check_rights_to_read(member); !rights.is_ok())
    return Status(rights.code(),
                  rights.message() + (is_imported ? ". It was imported, so you can also move it away" : ""));
  const Result<std::string> fingerprint = fingerprint_of_etcd_folder(fs, member);
  if (fingerprint.is_ok()) folder.fingerprint = *fingerprint;
  if (is_imported) {
    if (!fingerprint.is_ok())
      return Status(fingerprint.status().code(),
                    "can't tell whether etcd has run on " + member +
                        " after the import: " + fingerprint.status().message() +
                        ". To keep the data of Rallypoint, move that folder away");
    if (*fingerprint != record.fingerprint) return etcd_ran_again(member, dir);
    folder.use = EtcdFolder::Use::kImported;
    return folder;
  }
  RALLY_RETURN_IF_ERROR(check_etcd_is_stopped(member + "/snap/db"));
  auto offer = fingerprint.is_ok() ? read_etcd_offer(fs, member, now_unix_s, folder.first_v2_keys)
                                   : fingerprint.status();
  if (!offer.is_ok())
    return Status(offer.status().code(),
                  "--import-etcd-data can't use " + member + ": " + offer.status().message() +
                      ". If a majority of etcd's members have their data, move this folder away");
  folder.offer = std::move(*offer);
  folder.use = EtcdFolder::Use::kOffered;
  return folder;
}

Status check_no_etcd_data(storage::FileSystem& fs, const std::string& data_dir) {
  const std::string member = data_dir + "/member";
  if (may_be_etcds_member(fs, member) && stage_of_import(fs, data_dir, member) != ImportStage::kDone)
    return etcd_found(fs, member, "--import-etcd-data");
  return check_is_not_etcds_member(fs, data_dir);
}

Result<std::string> fingerprint_of_etcd_folder(storage::FileSystem& fs, const std::string& member) {
  const auto database = storage::EtcdDatabase::open(fs, member + "/snap/db");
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

}  // namespace rallypoint::server
