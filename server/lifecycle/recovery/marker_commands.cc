#include "server/lifecycle/recovery/marker_commands.h"

#include <unistd.h>
#include <cstdio>
#include <filesystem>

#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/migration/etcd_folder.h"
#include "server/lifecycle/migration/etcd_import.h"
#include "server/lifecycle/migration/etcd_marker.h"
#include "server/lifecycle/recovery/member_mirror.h"
#include "server/lifecycle/recovery/refounding.h"
#include "server/lifecycle/recovery/request_delivery.h"
#include "storage/etcd_files/etcd_log.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

constexpr const char* kMarkUsage =
    "usage: rallypoint mark-directory [--data-dir PATH] [--undo]\n"
    "Writes a marker as member/snap/db, so that an etcd which starts there by accident stops instead of\n"
    "serving old data. Imported files of etcd move to etcd-member/. The member may run. A downgrade or\n"
    "--undo restores the former layout, which release 0.3.0 needs after an import.\n";
constexpr const char* kUndoImportUsage =
    "usage: rallypoint undo-import [--data-dir PATH] [--yes]\n"
    "Gives etcd the files back that it had before the import. They lack all later writes; to keep those,\n"
    "restore a backup with etcd's etcdutl instead. Stop all members, and run it on each. The member's data\n"
    "moves to PATH/retired-N. It says what the files lack, and asks, unless --yes is given.\n";

Status check_is_data_directory(const std::string& data_dir) {
  std::error_code ignored;
  if (std::filesystem::exists(data_dir + "/LOCK", ignored) ||
      std::filesystem::exists(data_dir + "/" + kIdentityFile, ignored))
    return Status::ok();
  return Status::failed_precondition(
      data_dir + " is no data directory of Rallypoint, or can't be read; give the member's --data-dir");
}

Status mark_directory(const Options& options, bool undoes) {
  storage::PosixFileSystem fs;
  RALLY_RETURN_IF_ERROR(read_member_identity(fs, options.data_dir).status());
  EtcdMarker marker(options, fs);
  RALLY_RETURN_IF_ERROR(undoes ? marker.unmark(EtcdMarker::Stage::kNone) : marker.mark());
  std::puts(undoes ? "The marker is removed. An etcd that starts here serves old data or none."
                   : "The directory is marked, so etcd can't start on it. If an older release must run here, "
                     "use --undo first.");
  return Status::ok();
}

std::string lacking_writes_in_words(const std::string& data_dir, int64_t imported) {
  int64_t present = 0;
  const Status status = look_at_member(data_dir, [&](Bootstrapped& member) {
    RALLY_RETURN_IF_ERROR(apply_whole_log(*member.machine, member.restored.entries));
    present = member.machine->v3().keyspace().revision();
    return Status::ok();
  });
  if (!status.is_ok())
    return "all later revisions (this member's data can't be read: " + status.message() + ")";
  if (present == imported + 1) return "revision " + std::to_string(present) + " of this member";
  if (present <= imported) return "no revision that this member has, but other members may have later ones";
  return "the revisions " + std::to_string(imported + 1) + " to " + std::to_string(present) +
         " of this member";
}

Result<int64_t> revision_of_kept_files(storage::FileSystem& fs, const std::string& data_dir,
                                       const std::string& member) {
  if (!may_be_etcds_member(fs, member) || lacks_etcds_database(fs, member) || read_restore_note(fs, member))
    return Status::failed_precondition(data_dir +
                                       " has no files of etcd. To move to etcd, save a backup, and restore "
                                       "it with etcd's etcdutl. If you have undone the import on the other "
                                       "members, move this directory away, and add this member to etcd anew");
  RALLY_RETURN_IF_ERROR(check_etcd_is_stopped(member + "/snap/db"));
  const std::string kept = member.substr(0, member.rfind('/')) + kKeptEtcdFolder;
  if (member != kept && is_known_to_exist(fs, kept) && !storage::is_etcd_marker(fs, kept))
    return Status::failed_precondition(
        "both " + member + " and " + kept +
        " have data of etcd. The second was imported. Move the one away that etcd must not get");
  const auto database = storage::EtcdDatabase::open(fs, member + "/snap/db");
  const auto hashes = database.is_ok() ? storage::EtcdHashes::read(*database) : database.status();
  if (!hashes.is_ok()) return hashes.status();
  return hashes->revision();
}

/// Returns where the member's data is now. Until the record of the import moves, a start only joins a
/// cluster.
Result<std::string> give_files_back(const Options& options, storage::FileSystem& fs,
                                    const std::string& member) {
  const std::string& dir = options.data_dir;
  // The log of etcd must not move with our data.
  if (is_etcds_log_in_the_way(fs, dir) && !is_known_to_exist(fs, dir + kKeptEtcdLog))
    RALLY_RETURN_IF_ERROR(rename_and_keep(fs, dir, "/wal", kKeptEtcdLog));
  Result<std::string> aside = retire_data(fs, dir);
  if (!aside.is_ok()) return aside;
  // member/ may have an old copy of the log. Only beside a later restore is the one that was kept outdated.
  if (storage::has_etcd_log(fs, dir + kKeptEtcdLog) && !is_freshly_restored(fs, member, member + "/wal"))
    RALLY_RETURN_IF_ERROR(rename_and_keep(fs, dir, kKeptEtcdLog, "/wal"));
  RALLY_RETURN_IF_ERROR(EtcdMarker(options, fs).unmark(EtcdMarker::Stage::kNone));
  RALLY_RETURN_IF_ERROR(fs.remove_all(dir + "/" + kFirstStartFile));
  if (const std::string record = std::string("/") + kEtcdImportFile; is_known_to_exist(fs, dir + record))
    RALLY_RETURN_IF_ERROR(rename_and_keep(fs, dir, record, record + ".undone"));
  return aside;
}

Status undo_import(const MemberCommandLine& line, const Options& options) {
  storage::PosixFileSystem fs;
  const auto lock = DirectoryLock::acquire(options.data_dir, "stop all members first");
  if (!lock.is_ok()) return lock.status();
  const std::string member = etcd_folder_path(options, fs);
  const Result<int64_t> revision = revision_of_kept_files(fs, options.data_dir, member);
  if (!revision.is_ok()) return revision.status();
  // If etcd has run again, equal revisions are other writes.
  const bool is_as_imported = stage_of_import(fs, options.data_dir, member) != ImportStage::kNone;
  const std::string lacking =
      is_as_imported ? lacking_writes_in_words(options.data_dir, *revision) : "all writes to Rallypoint";
  std::printf(
      "The files of etcd in %s end at revision %s. They lack %s.\n"
      "They also lack all later changes of leases, users and members, and all v2 keys and jobs.\n"
      "To go back with all writes, save a backup instead, and restore it with etcd's etcdutl.\n",
      member.c_str(), std::to_string(*revision).c_str(), lacking.c_str());
  RALLY_RETURN_IF_ERROR(line.confirm("Give etcd these files?"));
  const Result<std::string> aside = give_files_back(options, fs, member);
  if (!aside.is_ok()) return aside.status();
  std::puts("etcd has its files back. Do the same on the other members, and then start etcd.");
  if (!aside->empty())
    std::printf("The data of Rallypoint is in %s; 'rallypoint snapshot restore' can read it.\n",
                aside->c_str());
  return Status::ok();
}

/// The name of a default directory tells where etcd's is.
Options with_default_directory(Options options) {
  std::error_code error;
  std::filesystem::path path = std::filesystem::canonical(options.data_dir, error);
  if (path.extension() == ".etcd" && !std::filesystem::exists(path / "LOCK", error))
    path.replace_extension(".rallypoint");
  if (path.extension() != ".rallypoint" || ::chdir(path.parent_path().c_str()) != 0) return options;
  options.name = path.stem();
  options.data_dir = default_data_dir(options.name);
  return options;
}

}  // namespace

std::optional<int> run_marker_command(const std::vector<std::string>& arguments) {
  if (arguments.empty() || (arguments[0] != "mark-directory" && arguments[0] != "undo-import"))
    return std::nullopt;
  MemberCommandLine line(arguments);
  const bool marks = arguments[0] == "mark-directory";
  const bool undoes = marks && line.take_flag("--undo");
  return line.run(marks ? kMarkUsage : kUndoImportUsage, [&](const Options& given) {
    const Options options = with_default_directory(given);
    RALLY_RETURN_IF_ERROR(check_is_data_directory(options.data_dir));
    return marks ? mark_directory(options, undoes) : undo_import(line, options);
  });
}

}  // namespace rallypoint::server
