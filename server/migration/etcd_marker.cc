#include "server/migration/etcd_marker.h"

#include <algorithm>
#include <array>
#include <string_view>

#include "server/config/embedded.h"
#include "server/directory/identity.h"
#include "server/migration/etcd_folder.h"
#include "server/migration/etcd_import.h"
#include "server/obs/logging.h"
#include "server/system/checked_file.h"
#include "storage/etcd_files/etcd_log.h"

namespace rallypoint::server {
namespace {

/// In the order of EtcdMarker::Stage.
constexpr std::array<std::string_view, 5> kMarkerStageNames = {"", "deferred", "due", "stands", "restoring"};
constexpr const char* kStandsInBoth = "stands also in NAME.etcd";
constexpr const char* kMarkerTextFile = "README";
constexpr std::string_view kMarkerText =
    "Rallypoint has replaced etcd here. This directory has the name of etcd's database, so that etcd\n"
    "stops instead of serving old data. The folder member/ holds no keys, so a copy of it is no backup.\n"
    "To save a backup, run 'etcdctl snapshot save'. To go back to etcd, restore that with etcd's etcdutl.\n";

void warn_if_unmarked(const Status& status) {
  if (status.is_ok()) return;
  log_warning(
      "the data directory is not marked, so an etcd that starts in place of this member may serve old data "
      "or none; "
      "remove the cause, and run 'rallypoint mark-directory'",
      {{"error", status}});
}

Status give_number_to(storage::FileSystem& fs, const std::string& directory, const std::string& name) {
  const std::string path = directory + name;
  if (!is_known_to_exist(fs, path)) return Status::ok();
  uint64_t number = 1;
  while (is_known_to_exist(fs, path + "-" + std::to_string(number))) ++number;
  RALLY_RETURN_IF_ERROR(fs.rename(path, path + "-" + std::to_string(number)));
  return fs.sync_directory(directory);
}

/// Both the data directory and each marker since that restore have this file. It is empty if there was none.
std::string last_restore_in(storage::FileSystem& fs, const std::string& directory) {
  const Result<std::string> text = read_checked_file(fs, directory, kLastRestoreFile);
  return text.is_ok() ? *text : "";
}

Status remove_if_empty(storage::FileSystem& fs, const std::string& directory) {
  const auto names = fs.list(directory);
  return names.is_ok() && names->empty() ? fs.remove_all(directory) : Status::ok();
}

Status refuse_earlier_marker(const std::string& member, const std::string& former_data) {
  return Status::failed_precondition(member +
                                     " is the marker from before the last restore, and holds no keys. To "
                                     "undo that restore, run `rallypoint snapshot restore " +
                                     former_data +
                                     " --data-dir NEW` on one member, and start all with --data-dir NEW. To "
                                     "keep the restored data, delete that member/");
}

}  // namespace

Status rename_and_keep(storage::FileSystem& fs, const std::string& directory, const std::string& from,
                       const std::string& to) {
  RALLY_RETURN_IF_ERROR(give_number_to(fs, directory, to));
  RALLY_RETURN_IF_ERROR(fs.rename(directory + from, directory + to));
  return fs.sync_directory(directory);
}

bool EtcdMarker::is_enabled() const {
  return options_.compat > Compat::k0_3 && !is_embedded(options_);
}

EtcdMarker::Stage EtcdMarker::stage() const {
  if (!is_known_to_exist(fs_, options_.data_dir + "/" + kEtcdMarkerFile)) return Stage::kNone;
  const Result<std::string> name = read_checked_file(fs_, options_.data_dir, kEtcdMarkerFile);
  if (name.is_ok() && *name == kStandsInBoth) return Stage::kStands;
  const auto* found = name.is_ok() ? std::ranges::find(kMarkerStageNames, *name) : kMarkerStageNames.end();
  return found == kMarkerStageNames.end() ? Stage::kDue
                                          : static_cast<Stage>(found - kMarkerStageNames.begin());
}

Status EtcdMarker::record(Stage next) {
  if (next == stage()) return Status::ok();
  if (next == Stage::kNone) return fs_.remove_all(options_.data_dir + "/" + kEtcdMarkerFile);
  return write_checked_file(fs_, options_.data_dir, kEtcdMarkerFile,
                            std::string(kMarkerStageNames.at(static_cast<size_t>(next))));
}

bool EtcdMarker::has_stood_at(const std::string& member) const {
  if (member == options_.data_dir + "/member") return stage() == Stage::kStands;
  const Result<std::string> name = read_checked_file(fs_, options_.data_dir, kEtcdMarkerFile);
  return member == own_directories().back() + "/member" && name.is_ok() && *name == kStandsInBoth;
}

void EtcdMarker::plan(bool has_older_peer) {
  if (is_enabled() && stage() != Stage::kStands)
    warn_if_unmarked(record(has_older_peer ? Stage::kDeferred : Stage::kDue));
}

bool EtcdMarker::was_deleted() const {
  const std::string member = directories_of_etcd(options_).back() + "/member";
  return has_stood_at(member) && !is_known_to_exist(fs_, member);
}

void EtcdMarker::maintain() {
  if (is_enabled() && was_deleted())
    log_warning(
        "the folder member/ was deleted, but it is only the marker that stops etcd, so that has neither "
        "emptied nor restored this member");
  if (const Stage now = stage(); is_enabled() && (now == Stage::kDue || now == Stage::kStands))
    warn_if_unmarked(mark());
}

void EtcdMarker::follow_cluster(bool allows_marker) {
  if (allows_marker && is_enabled() && stage() == Stage::kDeferred) warn_if_unmarked(mark());
  if (allows_marker || stage() == Stage::kNone) return;
  if (const Status status = unmark(Stage::kDeferred); !status.is_ok())
    log_warning(
        "the marker can't be removed; before an older release starts here, move the folder member/ away",
        {{"error", status}});
}

/// NAME.etcd may be the data directory of another member.
std::vector<std::string> EtcdMarker::own_directories() const {
  std::vector<std::string> directories = directories_of_etcd(options_);
  if (directories.size() > 1 && is_known_to_exist(fs_, directories.back() + "/" + kIdentityFile))
    directories.pop_back();
  return directories;
}

Status EtcdMarker::mark() {
  if (stage() != Stage::kStands) RALLY_RETURN_IF_ERROR(record(Stage::kDue));
  for (const std::string& directory : own_directories()) {
    const std::string member = directory + "/member";
    const bool is_there = is_etcd_marker(fs_, member), has_stood = has_stood_at(member);
    if (!is_there) RALLY_RETURN_IF_ERROR(vacate(directory));
    if (!is_there || !has_stood) RALLY_RETURN_IF_ERROR(write_marker(member));
    if (!has_stood)
      RALLY_RETURN_IF_ERROR(directory == options_.data_dir
                                ? record(Stage::kStands)
                                : write_checked_file(fs_, options_.data_dir, kEtcdMarkerFile, kStandsInBoth));
  }
  return Status::ok();
}

Status EtcdMarker::vacate(const std::string& directory) {
  const std::string member = directory + "/member";
  // The same backup may be restored twice, so the record of the import says nothing about such a folder.
  if (has_stood_at(member) && is_freshly_restored(fs_, member, etcd_log_path(options_, fs_, member)))
    return Status::failed_precondition(member + " holds a restored backup, which the next start imports");
  if (!lacks_etcds_database(fs_, member)) {
    if (stage_of_import(fs_, options_.data_dir, member) != ImportStage::kDone &&
        !is_copy_of_own_restore(fs_, options_.data_dir, member))
      return Status::failed_precondition(member +
                                         " holds data that was not imported, or can't be read; move it away");
    RALLY_RETURN_IF_ERROR(check_etcd_is_stopped(member + "/snap/db"));
    // The folder of our etcdutl is only a copy of the backup, and etcd can't start on it.
    const bool is_etcds = !read_restore_note(fs_, member);
    RALLY_RETURN_IF_ERROR(
        rename_and_keep(fs_, directory, "/member", is_etcds ? kKeptEtcdFolder : "/member.part"));
    if (is_etcds)
      log_info("the imported files of etcd have a new name; 'rallypoint undo-import' gives them back",
               {{"path", directory + kKeptEtcdFolder}});
  }
  // A copy that belongs to root stays.
  if (is_known_to_exist(fs_, member + ".part")) (void)fs_.remove_all(member + ".part");
  return Status::ok();
}

Status EtcdMarker::write_marker(const std::string& member) {
  if (const std::string restore = last_restore_in(fs_, options_.data_dir); !restore.empty()) {
    RALLY_RETURN_IF_ERROR(fs_.create_directories(member));
    RALLY_RETURN_IF_ERROR(write_checked_file(fs_, member, kLastRestoreFile, restore));
  }
  RALLY_RETURN_IF_ERROR(fs_.create_directories(member + "/snap/db"));
  // The marker works without its text.
  const auto file = fs_.open(member + "/snap/db/" + kMarkerTextFile, storage::FileSystem::Mode::kCreate);
  if (file.is_ok()) (void)(*file)->write_at(0, kMarkerText);
  return Status::ok();
}

/// It deletes nothing that somebody else has put there.
Status EtcdMarker::remove_marker(const std::string& member) {
  if (is_etcd_marker(fs_, member))
    RALLY_RETURN_IF_ERROR(fs_.remove_all(member + "/snap/db/" + kMarkerTextFile));
  if (!last_restore_in(fs_, member).empty())
    RALLY_RETURN_IF_ERROR(fs_.remove_all(member + "/" + kLastRestoreFile));
  for (const char* part : {"/snap/db", "/snap", ""})
    RALLY_RETURN_IF_ERROR(remove_if_empty(fs_, member + part));
  return is_etcd_marker(fs_, member)
             ? Status::failed_precondition(member + "/snap/db has other files; move them away")
             : Status::ok();
}

Status EtcdMarker::unmark(Stage next) {
  // The record outlasts the marker, because a marker without it looks like a copy of member/ alone.
  if (stage() != Stage::kNone) RALLY_RETURN_IF_ERROR(record(Stage::kDeferred));
  for (const std::string& directory : own_directories()) {
    RALLY_RETURN_IF_ERROR(remove_marker(directory + "/member"));
    if (is_known_to_exist(fs_, directory + kKeptEtcdFolder) &&
        lacks_etcds_database(fs_, directory + "/member"))
      RALLY_RETURN_IF_ERROR(rename_and_keep(fs_, directory, kKeptEtcdFolder, "/member"));
  }
  return record(next);
}

Status EtcdMarker::check_untouched() const {
  for (const std::string& directory : own_directories()) {
    const std::string member = directory + "/member";
    const auto names = fs_.list(member + "/snap/db");
    if (!names.is_ok()) continue;
    if (const std::string former = last_restore_in(fs_, options_.data_dir);
        !former.empty() && has_stood_at(member) && last_restore_in(fs_, member) != former)
      return refuse_earlier_marker(member, former);
    const auto is_foreign = [](const std::string& name) {
      return !name.starts_with(kMarkerTextFile) && !name.starts_with('.');
    };
    if (std::ranges::any_of(*names, is_foreign) || read_restore_note(fs_, member) ||
        !storage::members_of_unused_etcd_log(fs_, member + "/wal").empty())
      return Status::failed_precondition(
          "a restore has copied files into " + member +
          ", where snap/db is the directory that stops etcd. "
          "To restore, delete that member/, and put the whole member/ of `etcdutl snapshot restore` in its "
          "place. To keep this member's data, only move it away");
  }
  return Status::ok();
}

Result<std::string> EtcdMarker::make_room_for_log(const std::string& member) {
  if (!is_etcds_log_in_the_way(fs_, options_.data_dir)) return member;
  const std::string directory = member.substr(0, member.rfind('/'));
  // Without its log, etcd would begin a new cluster on its old database. So the marker comes first.
  if (is_enabled()) {
    RALLY_RETURN_IF_ERROR(check_etcd_is_stopped(member + "/snap/db"));
    Status marked = record(Stage::kDue);
    if (marked.is_ok() && !member.ends_with(kKeptEtcdFolder))
      marked = rename_and_keep(fs_, directory, "/member", kKeptEtcdFolder);
    warn_if_unmarked(marked.is_ok() ? write_marker(directory + "/member") : marked);
  }
  RALLY_RETURN_IF_ERROR(rename_and_keep(fs_, options_.data_dir, "/wal", kKeptEtcdLog));
  log_info("moved the log of etcd aside; 'rallypoint undo-import' gives it back",
           {{"path", options_.data_dir + kKeptEtcdLog}});
  return etcd_folder_path(options_, fs_);
}

Status EtcdMarker::begin_restore(const std::string& former_data) {
  for (const std::string& directory : own_directories())
    RALLY_RETURN_IF_ERROR(give_number_to(fs_, directory, kKeptEtcdFolder));
  RALLY_RETURN_IF_ERROR(record(Stage::kRestoring));
  return former_data.empty() ? Status::ok()
                             : write_checked_file(fs_, options_.data_dir, kLastRestoreFile, former_data);
}

}  // namespace rallypoint::server
