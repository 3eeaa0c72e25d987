#include "server/startup/etcdutl_import.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <boost/json/value.hpp>
#include <cstdint>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

#include "server/obs/logging.h"
#include "server/startup/etcd_log.h"
#include "server/startup/identity.h"
#include "server/startup/restore.h"
#include "server/system/checked_file.h"
#include "storage/backup/backup.h"
#include "storage/backup/etcd_schema.h"
#include "storage/snapshot/etcd_database.h"

namespace rallypoint::server {
namespace {

constexpr const char* kImportBegun = "begun ";
constexpr const char* kImportDone = "done ";

bool is_present_or_unknown(storage::FileSystem& fs, const std::string& path) {
  const Result<bool> exists = fs.exists(path);
  return !exists.is_ok() || *exists;
}

/// Without --data-dir, etcdutl writes to the default directory of etcd.
std::string etcdutls_folder(const Options& options, storage::FileSystem& fs) {
  const std::string inside = options.data_dir + "/member";
  const bool is_default = options.data_dir == default_data_dir(options.name);
  return is_default && !is_present_or_unknown(fs, inside) ? "./" + options.name + ".etcd/member" : inside;
}

/// It differs between backups, and changes when etcd writes. A copy of the directory has the same.
std::optional<std::string> fingerprint_of_database(storage::FileSystem& fs, const std::string& member) {
  const auto database = storage::EtcdDatabase::open(fs, member + "/snap/db");
  if (!database.is_ok()) return std::nullopt;
  uint64_t sum = 0;
  const auto add = [&](std::string_view key, std::string_view value) {
    sum += storage::etcd_schema::checksum_of_pair(key, value);
    return Status::ok();
  };
  for (const std::string_view bucket : {storage::etcd_schema::kOwn, storage::etcd_schema::kMeta})
    if (!database->scan(bucket, add).is_ok()) return std::nullopt;
  return std::to_string(database->transaction()) + "-" + std::to_string(sum);
}

/// Returns kImportBegun, kImportDone, or an empty text.
std::string_view stage_of_import(storage::FileSystem& fs, const std::string& data_dir,
                                 const std::string& member) {
  const Result<std::string> note = read_checked_file(fs, data_dir, kEtcdutlImportFile);
  const auto fingerprint = note.is_ok() ? fingerprint_of_database(fs, member) : std::nullopt;
  for (const char* stage : {kImportBegun, kImportDone})
    if (fingerprint && *note == stage + *fingerprint) return stage;
  return {};
}

Status note_stage_of_import(storage::FileSystem& fs, const std::string& data_dir, const std::string& member,
                            const char* stage) {
  const auto fingerprint = fingerprint_of_database(fs, member);
  if (!fingerprint) return Status::failed_precondition("can't read " + member + "/snap/db");
  return write_checked_file(fs, data_dir, kEtcdutlImportFile, stage + *fingerprint);
}

/// Parses etcd's {"name":"a","peerURLs":["http://10.0.0.1:2380"]}.
std::optional<InitialMember> parse_etcds_member(const std::string& text) {
  boost::system::error_code error;
  const boost::json::value json = boost::json::parse(text, error);
  const boost::json::value* name = json.find_pointer("/name", error);
  const boost::json::value* urls = json.find_pointer("/peerURLs", error);
  if (name == nullptr || !name->is_string() || urls == nullptr || !urls->is_array()) return std::nullopt;
  InitialMember member{std::string(name->get_string()), {}};
  for (const boost::json::value& one : urls->get_array()) {
    const Result<Url> url = Url::parse(one.is_string() ? std::string(one.get_string()) : "");
    if (!url.is_ok()) return std::nullopt;
    member.peer_urls.push_back(*url);
  }
  return member.peer_urls.empty() ? std::nullopt : std::optional(std::move(member));
}

/// etcd's guide gives the list of members only to etcdutl. If the start has no list either, each member would
/// found a cluster of its own.
Result<Options> options_of_import(Options options, storage::FileSystem& fs, const std::string& member) {
  options.restore_bump_revision = 0;  // It belongs to --restore-from.
  options.initial_cluster.clear();
  for (const std::string& text : members_of_unused_etcd_log(fs, member + "/wal")) {
    std::optional<InitialMember> founder = parse_etcds_member(text);
    if (!founder) return Status::failed_precondition("its log has a member that can't be used: " + text);
    options.initial_cluster.push_back(std::move(*founder));
  }
  std::ranges::sort(options.initial_cluster, {}, &InitialMember::name);
  return options;
}

Status restore_etcdutls_folder(const Options& options, storage::FileSystem& fs, const std::string& member) {
  const Result<Options> own = options_of_import(options, fs, member);
  if (!own.is_ok()) return own.status();
  RALLY_RETURN_IF_ERROR(note_stage_of_import(fs, options.data_dir, member, kImportBegun));
  const Result<Restored> restored = restore_with_lock_held(*own, fs, member + "/snap/db");
  if (!restored.is_ok()) return restored.status();
  log_info("imported the backup that etcdutl has restored", {{"from", member},
                                                             {"revision", restored->revision},
                                                             {"found", restored->contents},
                                                             {"left_out", restored->left_out}});
  return Status::ok();
}

}  // namespace

bool is_fresh_from_etcdutl(storage::FileSystem& fs, const std::string& member) {
  if (members_of_unused_etcd_log(fs, member + "/wal").empty()) return false;
  const auto head = storage::identify_backup(fs, member + "/snap/db");
  return head.is_ok() && head->format == storage::BackupFormat::kDatabase;
}

bool is_taken_from_etcdutl(storage::FileSystem& fs, const std::string& data_dir, const std::string& member) {
  return !stage_of_import(fs, data_dir, member).empty();
}

Result<bool> needs_etcdutl_import(const Options& options, storage::FileSystem& fs) {
  const std::string& dir = options.data_dir;
  const std::string member = etcdutls_folder(options, fs);
  const bool has_identity = is_present_or_unknown(fs, dir + "/" + kIdentityFile);
  const std::string_view stage = stage_of_import(fs, dir, member);
  if (stage == kImportDone || (stage == kImportBegun && has_identity)) return false;
  // The default directory of etcd may be meant for etcd.
  if (has_identity && member != dir + "/member") return false;
  if (!is_fresh_from_etcdutl(fs, member)) return false;
  if (!has_identity) return true;
  return Status::failed_precondition(
      member + " holds a backup that etcdutl has restored, but " + dir +
      " also holds other data of a member. To start from the backup, run `mkdir NEW && mv " + member +
      " NEW` and start with --data-dir NEW. To keep the member's data, run `rm -r " + member + "`");
}

Status import_from_etcdutl(const Options& options, storage::FileSystem& fs) {
  const std::string& dir = options.data_dir;
  const std::string member = etcdutls_folder(options, fs);
  const Result<bool> is_needed = needs_etcdutl_import(options, fs);
  if (!is_needed.is_ok()) return is_needed.status();
  if (*is_needed)
    if (const Status status = restore_etcdutls_folder(options, fs, member); !status.is_ok())
      return {status.code(), "can't import " + member + ", which etcdutl has restored: " + status.message()};

  const std::string_view stage = stage_of_import(fs, dir, member);
  const bool has_identity = is_present_or_unknown(fs, dir + "/" + kIdentityFile);
  if (stage == kImportBegun && has_identity) return note_stage_of_import(fs, dir, member, kImportDone);
  if (stage != kImportDone) return Status::ok();
  const std::string text = member + " was imported before, so it is not used and can be deleted";
  if (has_identity)
    log_info(text);
  else
    log_warning(text + ". To return to that backup, delete all else in " + dir + " and start again");
  return Status::ok();
}

}  // namespace rallypoint::server
