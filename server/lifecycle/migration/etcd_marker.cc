#include "server/lifecycle/migration/etcd_marker.h"

#include <algorithm>
#include <array>
#include <filesystem>
#include <string_view>

#include "raft/base/shell_word.h"
#include "server/common/config/embedded.h"
#include "server/common/obs/logging.h"
#include "server/common/system/checked_file.h"
#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/migration/etcd_folder.h"
#include "server/lifecycle/migration/etcd_import.h"
#include "storage/etcd_files/etcd_log.h"

namespace rallypoint::server {
namespace {

/// In the order of EtcdMarker::Stage.
constexpr std::array<std::string_view, 5> kMarkerStageNames = {"", "deferred", "due", "stands", "restoring"};
constexpr const char* kStandsInBoth = "stands also in NAME.etcd";
constexpr const char* kMarkerTextFile = "README";
/// Some scripts look for a file of etcd's log. The name is none of etcd's, so nobody reads it as a log.
constexpr const char* kMarkerLogFile = "/wal/rallypoint-marker.wal";

/// Whatever has such a name is deleted, so these are endings that no operator would choose.
constexpr const char* kDraftEnding = ".rallypoint-draft";
constexpr const char* kFormerEnding = ".rallypoint-former";

constexpr const char* kHowToRestore =
    "To restore, move that member/ away, and put the whole member/ of `etcdutl snapshot restore` in its "
    "place. To keep this member's data, move it away, and run `rallypoint mark-directory` before a start "
    "script can take the member for empty";

/// Returns whether the status is OK.
bool warn_if_unmarked(const Status& status) {
  if (!status.is_ok())
    log_warning(
        "the data directory is not marked, so an etcd that starts in place of this member may serve old data "
        "or none; remove the cause, and run 'rallypoint mark-directory'",
        {{"error", status}});
  return status.is_ok();
}

Status write_marker_text(storage::FileSystem& fs, const std::string& path) {
  const auto file = fs.open(path, storage::FileSystem::Mode::kCreateOrOpen);
  if (!file.is_ok()) return file.status();
  RALLY_RETURN_IF_ERROR((*file)->write_at(0, storage::kMarkerText));
  return (*file)->sync();
}

bool make_marker_link(const std::string& path) {
  std::error_code error;
  std::filesystem::create_symlink(storage::kMarkerLinkTarget, path, error);
  return !error;
}

/// Gives `draft` the name `target`, and what had that name the name `former`, which must be free. Something
/// has the name `target` at all times, unless the file system cannot exchange names.
Status put_in_place(storage::FileSystem& fs, const std::string& draft, const std::string& target,
                    const std::string& former) {
  const std::string directory = target.substr(0, target.rfind('/'));
  if (is_known_to_exist(fs, target)) {
    RALLY_RETURN_IF_ERROR(fs.rename(draft, former));
    RALLY_RETURN_IF_ERROR(fs.sync_directory(directory));
    Status exchanged = fs.exchange(former, target);
    if (exchanged.is_ok()) return fs.sync_directory(directory);
    RALLY_RETURN_IF_ERROR(fs.rename(former, draft));
    if (exchanged.code() != Code::kUnimplemented) return exchanged;
    RALLY_RETURN_IF_ERROR(fs.rename(target, former));
  }
  RALLY_RETURN_IF_ERROR(fs.rename(draft, target));
  return fs.sync_directory(directory);
}

Status remove_if_present(storage::FileSystem& fs, const std::string& path) {
  return is_known_to_exist(fs, path) || storage::is_marker_link(path) ? fs.remove_all(path) : Status::ok();
}

/// Only the marker has that file, so another database beside it was copied there.
Status check_not_overwritten(storage::FileSystem& fs, const std::string& member) {
  if (!is_known_to_exist(fs, member + kMarkerLogFile) || lacks_etcds_database(fs, member) ||
      storage::is_etcd_marker(fs, member))
    return Status::ok();
  RALLY_RETURN_IF_ERROR(check_rights_to_read(member, member + "/wal"));
  return Status::failed_precondition(
      member + "/snap/db was the marker that stops etcd, and has been overwritten. " + kHowToRestore);
}

/// `cp` and `mv` put a database into snap/db while that is a directory, and `cp -n` adds only the log.
Status check_nothing_copied_into(storage::FileSystem& fs, const std::string& member) {
  if (!storage::is_etcd_marker(fs, member)) return Status::ok();
  const auto is_foreign = [](const std::string& name) {
    return !name.starts_with(kMarkerTextFile) && !name.starts_with('.');
  };
  const auto names = fs.list(member + "/snap/db");
  if ((names.is_ok() && std::ranges::any_of(*names, is_foreign)) || read_restore_note(fs, member) ||
      !storage::members_of_unused_etcd_log(fs, member + "/wal").empty())
    return Status::failed_precondition("a restore has copied files into " + member +
                                       ", which is the marker that stops etcd. " + kHowToRestore);
  return Status::ok();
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
                                     shell_word(former_data) +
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

void EtcdMarker::plan(bool has_older_peer, bool allows_file) {
  if (!is_enabled()) return;
  Status status = choose_form(allows_file ? Form::kText : Form::kDirectory);
  if (status.is_ok() && stage() != Stage::kStands)
    status = record(has_older_peer ? Stage::kDeferred : Stage::kDue);
  warn_if_unmarked(status);
}

bool EtcdMarker::was_deleted() const {
  const std::string member = directories_of_etcd(options_).back() + "/member";
  return has_stood_at(member) && !is_known_to_exist(fs_, member);
}

void EtcdMarker::maintain() {
  // Release 0.4.0 does not know the record, so it leaves it behind when it restores an older backup.
  if (storage::is_marker_directory(fs_, options_.data_dir + "/member")) (void)record_form(Form::kDirectory);
  if (is_enabled() && was_deleted())
    log_warning(
        "the folder member/ was deleted, but it is only the marker that stops etcd, so that has neither "
        "emptied nor restored this member");
  if (const Stage now = stage(); is_enabled() && (now == Stage::kDue || now == Stage::kStands))
    warn_if_unmarked(mark());
}

bool EtcdMarker::follow_cluster(ClusterVersion version, bool expects_older_release) {
  if (version >= since::kEtcdMarker) {
    const bool is_file =
        version >= since::kMarkerFile || (wanted_form() != Form::kDirectory && !expects_older_release);
    const Form form = version >= since::kMarkerLink ? Form::kLink : is_file ? Form::kText : Form::kDirectory;
    const Status chosen = choose_form(form);
    if (!chosen.is_ok())
      log_warning(is_file && options_.compat != Compat::k0_4
                      ? "member/snap/db can't be given its form, so a start script for etcd may take this "
                        "member for empty, or an older release may refuse it; remove the cause"
                      : "member/snap/db can't be made a directory; before release 0.4.0 starts here, "
                        "remove the cause, or move the folder member/ away",
                  {{"error", chosen}});
    return (!is_enabled() || stage() != Stage::kDeferred || warn_if_unmarked(mark())) && chosen.is_ok();
  }
  Status status = stage() == Stage::kNone ? Status::ok() : unmark(Stage::kDeferred);
  if (status.is_ok()) status = choose_form(Form::kDirectory);
  if (!status.is_ok())
    log_warning(
        "the marker can't be removed; before an older release starts here, move the folder member/ away",
        {{"error", status}});
  return status.is_ok();
}

EtcdMarker::Form EtcdMarker::wanted_form() const {
  if (options_.compat == Compat::k0_4 || !is_known_to_exist(fs_, options_.data_dir + "/" + kMarkerFormFile))
    return Form::kDirectory;
  const Result<std::string> name = read_checked_file(fs_, options_.data_dir, kMarkerFormFile);
  return name.is_ok() && *name == "link" ? Form::kLink : Form::kText;
}

Status EtcdMarker::record_form(Form form) {
  if (form == Form::kDirectory || options_.compat == Compat::k0_4)
    return remove_if_present(fs_, options_.data_dir + "/" + kMarkerFormFile);
  if (form == wanted_form()) return Status::ok();
  return write_checked_file(fs_, options_.data_dir, kMarkerFormFile, form == Form::kLink ? "link" : "file");
}

Status EtcdMarker::choose_form(Form form) {
  if (is_embedded(options_)) return Status::ok();
  RALLY_RETURN_IF_ERROR(record_form(form));
  for (const std::string& directory : own_directories())
    if (storage::is_etcd_marker(fs_, directory + "/member"))
      RALLY_RETURN_IF_ERROR(write_form(directory + "/member"));
  return Status::ok();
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
    const bool is_there = storage::is_etcd_marker(fs_, member), has_stood = has_stood_at(member);
    RALLY_RETURN_IF_ERROR(!is_there   ? replace_folder(directory)
                          : has_stood ? write_form(member)
                                      : write_marker(member));
    // A crash may have left these. A copy that belongs to root stays.
    for (const char* ending : {".part", kDraftEnding}) (void)remove_if_present(fs_, member + ending);
    if (!has_stood)
      RALLY_RETURN_IF_ERROR(directory == options_.data_dir
                                ? record(Stage::kStands)
                                : write_checked_file(fs_, options_.data_dir, kEtcdMarkerFile, kStandsInBoth));
  }
  return Status::ok();
}

Status EtcdMarker::replace_folder(const std::string& directory) {
  const std::string member = directory + "/member";
  RALLY_RETURN_IF_ERROR(check_not_overwritten(fs_, member));
  // The same backup may be restored twice, so the record of the import says nothing about such a folder.
  if (has_stood_at(member) && is_freshly_restored(fs_, member, etcd_log_path(options_, fs_, member)))
    return Status::failed_precondition(member + " holds a restored backup, which the next start imports");
  if (lacks_etcds_database(fs_, member)) return write_marker(member);
  if (stage_of_import(fs_, options_.data_dir, member) != ImportStage::kDone &&
      !is_copy_of_own_restore(fs_, options_.data_dir, member))
    return Status::failed_precondition(member +
                                       " holds data that was not imported, or can't be read; move it away");
  RALLY_RETURN_IF_ERROR(check_etcd_is_stopped(member + "/snap/db"));
  // The folder of our etcdutl is only a copy of the backup, and etcd can't start on it.
  if (read_restore_note(fs_, member)) return displace(directory, "/member.part");
  RALLY_RETURN_IF_ERROR(displace(directory, kKeptEtcdFolder));
  log_info("the imported files of etcd have a new name; 'rallypoint undo-import' gives them back",
           {{"path", directory + kKeptEtcdFolder}});
  return Status::ok();
}

Status EtcdMarker::displace(const std::string& directory, const std::string& kept) {
  const std::string draft = directory + "/member" + kDraftEnding;
  RALLY_RETURN_IF_ERROR(remove_if_present(fs_, draft));
  RALLY_RETURN_IF_ERROR(write_marker(draft));
  // A crash before the exchange leaves a marker under that name.
  RALLY_RETURN_IF_ERROR(storage::is_etcd_marker(fs_, directory + kept) ? remove_marker(directory + kept)
                                                                       : Status::ok());
  RALLY_RETURN_IF_ERROR(give_number_to(fs_, directory, kept));
  return put_in_place(fs_, draft, directory + "/member", directory + kept);
}

Status EtcdMarker::write_marker(const std::string& member) {
  if (const std::string restore = last_restore_in(fs_, options_.data_dir); !restore.empty()) {
    RALLY_RETURN_IF_ERROR(fs_.create_directories(member));
    RALLY_RETURN_IF_ERROR(write_checked_file(fs_, member, kLastRestoreFile, restore));
  }
  return write_form(member);
}

/// It writes nothing if the marker has the wanted form.
Status EtcdMarker::write_form(const std::string& member) {
  const std::string database = member + "/snap/db", draft = database + kDraftEnding,
                    former = database + kFormerEnding;
  const Form form = wanted_form();
  const bool is_file = form != Form::kDirectory;
  for (const std::string& leftover : {draft, former}) RALLY_RETURN_IF_ERROR(remove_if_present(fs_, leftover));
  const bool is_marker = storage::is_etcd_marker(fs_, member);
  const bool wants_link = form == Form::kLink && storage::has_marker_link_target(fs_);
  const bool changes_link = wants_link != storage::is_marker_link(database);
  if (!is_marker || storage::is_marker_directory(fs_, member) == is_file || changes_link) {
    RALLY_RETURN_IF_ERROR(check_nothing_copied_into(fs_, member));
    RALLY_RETURN_IF_ERROR(fs_.create_directories(is_file ? member + "/snap" : draft));
    // Some file systems have no links, and get the text.
    if (!wants_link || !make_marker_link(draft)) {
      // A directory works without its text.
      const Status written = write_marker_text(fs_, is_file ? draft : draft + "/" + kMarkerTextFile);
      if (is_file) RALLY_RETURN_IF_ERROR(written);
    }
    RALLY_RETURN_IF_ERROR(put_in_place(fs_, draft, database, former));
    RALLY_RETURN_IF_ERROR(remove_if_present(fs_, former));
  }
  if (!is_file) {
    RALLY_RETURN_IF_ERROR(remove_if_present(fs_, member + kMarkerLogFile));
    // The folder may be a link or a mount point that the operator has made for etcd.
    (void)remove_if_empty(fs_, member + "/wal");
    return Status::ok();
  }
  if (is_known_to_exist(fs_, member + kMarkerLogFile)) return Status::ok();
  RALLY_RETURN_IF_ERROR(fs_.create_directories(member + "/wal"));
  RALLY_RETURN_IF_ERROR(write_marker_text(fs_, member + kMarkerLogFile));
  return fs_.sync_directory(member + "/wal");
}

/// It deletes nothing that somebody else has put there.
Status EtcdMarker::remove_marker(const std::string& member) {
  const std::string database = member + "/snap/db";
  RALLY_RETURN_IF_ERROR(check_not_overwritten(fs_, member));
  if (storage::is_etcd_marker(fs_, member))
    RALLY_RETURN_IF_ERROR(fs_.remove_all(
        storage::is_marker_directory(fs_, member) ? database + "/" + kMarkerTextFile : database));
  for (const std::string& own : {member + kMarkerLogFile, database + kDraftEnding, database + kFormerEnding})
    RALLY_RETURN_IF_ERROR(remove_if_present(fs_, own));
  if (!last_restore_in(fs_, member).empty())
    RALLY_RETURN_IF_ERROR(fs_.remove_all(member + "/" + kLastRestoreFile));
  (void)remove_if_empty(fs_, member + "/wal");
  for (const char* part : {"/snap/db", "/snap", ""})
    RALLY_RETURN_IF_ERROR(remove_if_empty(fs_, member + part));
  return storage::is_etcd_marker(fs_, member)
             ? Status::failed_precondition(member + "/snap/db has other files; move them away")
             : Status::ok();
}

Status EtcdMarker::unmark(Stage next) {
  // The record outlasts the marker, because a marker without it looks like a copy of member/ alone.
  if (stage() != Stage::kNone) RALLY_RETURN_IF_ERROR(record(Stage::kDeferred));
  for (const std::string& directory : own_directories()) {
    const std::string member = directory + "/member", kept = directory + kKeptEtcdFolder;
    if (storage::is_etcd_marker(fs_, kept)) RALLY_RETURN_IF_ERROR(remove_marker(kept));
    RALLY_RETURN_IF_ERROR(remove_marker(member));
    if (is_known_to_exist(fs_, kept) && lacks_etcds_database(fs_, member))
      RALLY_RETURN_IF_ERROR(rename_and_keep(fs_, directory, kKeptEtcdFolder, "/member"));
  }
  return record(next);
}

Status EtcdMarker::check_untouched() const {
  for (const std::string& directory : own_directories()) {
    const std::string member = directory + "/member";
    RALLY_RETURN_IF_ERROR(check_not_overwritten(fs_, member));
    if (!storage::is_etcd_marker(fs_, member)) continue;
    if (const std::string former = last_restore_in(fs_, options_.data_dir);
        !former.empty() && has_stood_at(member) && last_restore_in(fs_, member) != former)
      return refuse_earlier_marker(member, former);
    RALLY_RETURN_IF_ERROR(check_nothing_copied_into(fs_, member));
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
    if (marked.is_ok())
      marked = member.ends_with(kKeptEtcdFolder) ? write_marker(directory + "/member")
                                                 : displace(directory, kKeptEtcdFolder);
    warn_if_unmarked(marked);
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
