#include "server/recovery/etcdutl_import.h"

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "server/directory/identity.h"
#include "server/migration/etcd_folder.h"
#include "server/migration/etcd_offer.h"
#include "server/obs/logging.h"
#include "server/recovery/restore.h"
#include "storage/backup/backup.h"
#include "storage/etcd_files/etcd_log.h"

namespace rallypoint::server {
namespace {

std::optional<InitialMember> parse_etcds_founder(const std::string& text) {
  const std::optional<pb::ClusterInfo::Member> listed = parse_etcds_member(text);
  if (!listed || listed->name().empty()) return std::nullopt;
  InitialMember member{listed->name(), {}};
  for (const std::string& one : listed->peer_urls()) {
    const Result<Url> url = Url::parse(one);
    if (!url.is_ok()) return std::nullopt;
    member.peer_urls.push_back(*url);
  }
  return member;
}

/// etcd's guide gives the list of members only to etcdutl. If the start has no list either, each member would
/// found a cluster of its own.
Result<Options> options_of_import(Options options, storage::FileSystem& fs, const std::string& member) {
  options.initial_cluster.clear();
  for (const std::string& text : storage::members_of_unused_etcd_log(fs, member + "/wal")) {
    std::optional<InitialMember> founder = parse_etcds_founder(text);
    if (!founder) return Status::failed_precondition("its log has a member that can't be used: " + text);
    options.initial_cluster.push_back(std::move(*founder));
  }
  std::ranges::sort(options.initial_cluster, {}, &InitialMember::name);
  return options;
}

Status restore_etcdutls_folder(const Options& options, storage::FileSystem& fs, const std::string& member) {
  const Result<Options> own = options_of_import(options, fs, member);
  if (!own.is_ok()) return own.status();
  const Result<std::string> fingerprint = fingerprint_of_etcd_folder(fs, member);
  if (!fingerprint.is_ok()) return fingerprint.status();
  const Result<Restored> restored =
      import_etcd_folder(*own, fs, {.path = member, .fingerprint = *fingerprint});
  if (!restored.is_ok()) return restored.status();
  log_info("imported the backup that etcdutl has restored", {{"from", member},
                                                             {"revision", restored->revision},
                                                             {"found", restored->contents},
                                                             {"left_out", restored->left_out}});
  return Status::ok();
}

}  // namespace

bool is_fresh_from_etcdutl(storage::FileSystem& fs, const std::string& member) {
  if (storage::members_of_unused_etcd_log(fs, member + "/wal").empty()) return false;
  const auto head = storage::identify_backup(fs, member + "/snap/db");
  return head.is_ok() && head->format == storage::BackupFormat::kDatabase;
}

Result<bool> needs_etcdutl_import(const Options& options, storage::FileSystem& fs) {
  const std::string& dir = options.data_dir;
  const std::string member = etcd_folder_path(options, fs);
  const Result<bool> exists = fs.exists(dir + "/" + kIdentityFile);
  const bool has_identity = !exists.is_ok() || *exists;
  const ImportStage stage = stage_of_import(fs, dir, member);
  if (stage == ImportStage::kDone || (stage == ImportStage::kBegun && has_identity)) return false;
  // The default directory of etcd may be meant for etcd.
  if (has_identity && member != dir + "/member") return false;
  if (!is_fresh_from_etcdutl(fs, member)) return false;
  if (!has_identity) {
    RALLY_RETURN_IF_ERROR(check_other_default_directory(options, fs));
    return true;
  }
  return Status::failed_precondition(
      member + " holds a backup that etcdutl has restored, but " + dir +
      " also holds other data of a member. To start from the backup, run `mkdir NEW && mv " + member +
      " NEW` and start with --data-dir NEW. To keep the member's data, run `rm -r " + member + "`");
}

Status import_from_etcdutl(const Options& options, storage::FileSystem& fs) {
  const Result<bool> is_needed = needs_etcdutl_import(options, fs);
  if (!is_needed.is_ok() || !*is_needed) return is_needed.status();
  const std::string member = etcd_folder_path(options, fs);
  const Status status = restore_etcdutls_folder(options, fs, member);
  if (status.is_ok()) return status;
  return {status.code(), "can't import " + member + ", which etcdutl has restored: " + status.message()};
}

}  // namespace rallypoint::server
