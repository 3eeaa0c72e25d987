#include "server/lifecycle/recovery/etcdutl_folder.h"

#include "server/common/system/checked_file.h"
#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/migration/etcd_marker.h"
#include "server/lifecycle/recovery/restore_check.h"
#include "storage/backup/backup_input.h"

namespace rallypoint::server {
namespace {

Status copy_backup_durably(storage::FileSystem& fs, const std::string& from, const std::string& to) {
  constexpr size_t kPieceBytes = 1 << 20;
  const auto source = fs.open(from, storage::FileSystem::Mode::kRead);
  if (!source.is_ok()) return source.status();
  const auto target = fs.open(to, storage::FileSystem::Mode::kCreate);
  if (!target.is_ok()) return target.status();
  for (uint64_t at = 0;; at += kPieceBytes) {
    const Result<std::string> piece = (*source)->read_at(at, kPieceBytes);
    if (!piece.is_ok()) return piece.status();
    RALLY_RETURN_IF_ERROR((*target)->write_at(at, *piece));
    if (piece->size() < kPieceBytes) return (*target)->sync();
  }
}

Status fill_member_folder(const Options& options, storage::FileSystem& fs, const std::string& backup,
                          const std::string& folder) {
  const pb::Identity identity = read_identity_or_empty(fs, options.data_dir);
  pb::RestoreNote note;
  note.set_directory_id(identity.has_restored() ? identity.directory_id() : random_id());
  note.set_token(options.initial_cluster_token);
  note.set_bump_revision(options.restore_bump_revision);
  for (const InitialMember& member : options.initial_cluster)
    *note.add_founders() = listed_as(member.name, member.peer_urls);
  for (const char* part : {"/snap", "/wal"}) RALLY_RETURN_IF_ERROR(fs.create_directories(folder + part));
  RALLY_RETURN_IF_ERROR(copy_backup_durably(fs, backup, folder + "/snap/db"));
  RALLY_RETURN_IF_ERROR(fs.sync_directory(folder + "/snap"));
  return write_checked_file(fs, folder + "/wal", kRestoreNoteFile, note.SerializeAsString());
}

}  // namespace

Status write_member_folder(const Options& options, storage::FileSystem& fs, const std::string& backup) {
  const std::string directory = directories_of_etcd(options).back();
  const std::string member = directory + "/member", draft = member + ".part";
  const bool is_of_other_member =
      directory != options.data_dir && is_known_to_exist(fs, directory + "/" + kIdentityFile);
  const bool is_ours = storage::is_etcd_marker(fs, member) || read_restore_note(fs, member).has_value();
  if (is_of_other_member || (is_known_to_exist(fs, member) && !is_ours))
    return Status::failed_precondition(directory + " has other data");
  RALLY_RETURN_IF_ERROR(fs.remove_all(draft));
  Status status = fill_member_folder(options, fs, backup, draft);
  if (status.is_ok()) status = fs.remove_all(member);
  if (status.is_ok()) status = rename_and_keep(fs, directory, "/member.part", "/member");
  if (!status.is_ok()) (void)fs.remove_all(draft);
  return status;
}

Status retire_unused_restore(const Options& options, storage::FileSystem& fs) {
  const std::string directory = directories_of_etcd(options).back();
  if (is_known_to_exist(fs, directory + "/member")) return Status::ok();
  const pb::Identity identity = read_identity_or_empty(fs, options.data_dir);
  return identity.restored().has_member_folder() && identity.cluster_id() == 0
             ? retire_data(fs, options.data_dir).status()
             : Status::ok();
}

bool has_only_lost_marker(const Options& options, storage::FileSystem& fs) {
  return EtcdMarker(options, fs).was_deleted() &&
         is_known_to_exist(fs, options.data_dir + "/" + kIdentityFile);
}

Status restore_in_place_of_marker(const Options& options, storage::FileSystem& fs,
                                  const std::string& snapshot) {
  const auto lock = DirectoryLock::acquire(options.data_dir, "stop that member first");
  if (!lock.is_ok()) return lock.status();
  const auto input = storage::BackupInput::open(snapshot, {options.data_dir});
  if (!input.is_ok()) return input.status();
  if (const auto checked = check_restorable(fs, (*input)->path(), nullptr); !checked.is_ok())
    return (*input)->with_users_name(checked.status());
  return write_member_folder(options, fs, (*input)->path());
}

}  // namespace rallypoint::server
