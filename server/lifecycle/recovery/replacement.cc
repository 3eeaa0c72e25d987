#include "server/lifecycle/recovery/replacement.h"

#include <algorithm>
#include <filesystem>
#include <utility>
#include <vector>

#include "raft/base/cluster_id.h"
#include "raft/base/option_text.h"
#include "server/common/system/mounts.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/migration/etcd_folder.h"
#include "server/lifecycle/migration/etcd_marker.h"

namespace rallypoint::server {
namespace {

std::string replacement_in(const std::string& data_dir) {
  return data_dir + "/" + kReplacementFolder;
}

/// A member whose identity is lost or damaged counts too, because that may be the reason for the restore.
Status check_has_member(storage::FileSystem& fs, const std::string& dir) {
  const Result<bool> has_identity = fs.exists(dir + "/" + kIdentityFile);
  if (!has_identity.is_ok()) return has_identity.status();
  if (*has_identity || has_unfinished_replacement(fs, dir) ||
      (is_known_to_exist(fs, dir + "/state/CURRENT_STATE") && !check_nothing_to_lose(fs, dir).is_ok()))
    return Status::ok();
  return Status::failed_precondition(
      dir +
      " holds no data of a member, so --replace has nothing to replace; give the member's --config-file or "
      "--data-dir. If its disk is new or its data is gone, restore without --replace");
}

/// These would stop the steps after the decision, or the next start.
Status check_can_be_replaced(storage::FileSystem& fs, const std::string& dir) {
  for (const char* name : {"wal", "state"}) {
    std::error_code ignored;
    const std::string path = std::filesystem::canonical(dir, ignored) / name;
    if (const std::optional<Mount> mount = mount_of(path); mount && mount->mount_point == path)
      return Status::failed_precondition(path +
                                         " is a mount point, which can't be moved aside; move the "
                                         "member's files away, and restore without --replace");
  }
  if (const std::string member = dir + "/member";
      read_restore_note(fs, member) && stage_of_import(fs, dir, member) != ImportStage::kDone)
    return Status::failed_precondition(member + " holds a backup that etcdutl has restored; move it away");
  return check_no_etcd_data(fs, dir);
}

/// The files may be damaged, so each source may be missing.
std::vector<InitialMember> former_voters(storage::FileSystem& fs, const std::string& dir,
                                         const pb::Identity& file) {
  pb::ClusterAnswer former = read_peers_file(fs, dir).value_or(pb::ClusterAnswer());
  if (file.has_restored()) *former.mutable_info()->mutable_members() = file.restored().founders();
  if (is_members(file))
    if (auto logged = describe_stopped_member(fs, dir, identity_of(file)); logged.is_ok())
      former = std::move(*logged);
  std::vector<InitialMember> voters;
  for (const pb::ClusterInfo::Member& member : former.info().members()) {
    if (!former.voters().empty() &&
        !std::ranges::contains(former.voters(), member.id(), &pb::ClusterAnswer::Binding::member))
      continue;
    InitialMember voter{member.name().empty() ? id_text(member.id()) : member.name(), {}};
    for (const std::string& text : member.peer_urls())
      if (const Result<Url> url = Url::parse(text); url.is_ok()) voter.peer_urls.push_back(*url);
    if (!voter.peer_urls.empty()) voters.push_back(std::move(voter));
  }
  std::ranges::sort(voters, {}, &InitialMember::name);
  return voters;
}

/// The usual options list the members of an earlier day, and in a cluster that has changed, each lists
/// others.
Status take_former_configuration(Options& options, storage::FileSystem& fs, Founders founders) {
  const pb::Identity file = read_identity_or_empty(fs, options.data_dir);
  if (is_members(file) && options.name != Options().name &&
      option_text::trim(options.name) != option_text::trim(file.name()))
    return Status::failed_precondition(options.data_dir + " belongs to the member " + file.name() +
                                       ", not to " + options.name + "; give that member's options");
  if (founders == Founders::kListed) return Status::ok();
  if (std::vector<InitialMember> voters = former_voters(fs, options.data_dir, file); voters.size() > 1)
    options.initial_cluster = std::move(voters);
  return Status::ok();
}

/// Returns where it has put the former data. It can be repeated after a crash.
Result<std::string> move_replacement_up(const Options& options, storage::FileSystem& fs) {
  const std::string &dir = options.data_dir, from = replacement_in(dir);
  const auto move_up = [&](const std::string& name) {
    RALLY_RETURN_IF_ERROR(fs.rename(from + "/" + name, dir + "/" + name));
    RALLY_RETURN_IF_ERROR(fs.sync_directory(dir));
    return fs.sync_directory(from);
  };
  const Result<std::vector<std::string>> names = fs.list(from);
  if (!names.is_ok()) return names.status();
  Result<std::string> former = std::string();
  // The state moves first, so until then the directory has only former data.
  if (std::ranges::contains(*names, "state")) {
    former = retire_data(fs, dir);
    if (!former.is_ok()) return former;
    for (const char* name : {kRecoverFile, kFirstStartFile})
      RALLY_RETURN_IF_ERROR(fs.remove_all(dir + "/" + name));
    // The marker has stood for the former data.
    if (EtcdMarker marker(options, fs); marker.stage() > EtcdMarker::Stage::kDue)
      RALLY_RETURN_IF_ERROR(marker.record(EtcdMarker::Stage::kDue));
    RALLY_RETURN_IF_ERROR(move_up("state"));
  }
  for (const std::string& name : *names)
    if (name != "state" && name != "LOCK" && name != kIdentityFile) RALLY_RETURN_IF_ERROR(move_up(name));
  if (std::ranges::contains(*names, kIdentityFile)) RALLY_RETURN_IF_ERROR(move_up(kIdentityFile));
  RALLY_RETURN_IF_ERROR(fs.remove_all(from));
  return former;
}

}  // namespace

Result<Replaced> replace_data(Options options, storage::FileSystem& fs, const std::string& snapshot,
                              Founders founders) {
  const std::string dir = options.data_dir, draft = replacement_in(dir) + ".part";
  RALLY_RETURN_IF_ERROR(check_has_member(fs, dir));
  const auto lock = DirectoryLock::acquire(dir, "stop all members first");
  if (!lock.is_ok()) return lock.status();
  RALLY_RETURN_IF_ERROR(finish_replacement(options, fs));
  RALLY_RETURN_IF_ERROR(check_can_be_replaced(fs, dir));
  RALLY_RETURN_IF_ERROR(take_former_configuration(options, fs, founders));

  Options of_draft = options;
  of_draft.data_dir = draft;
  RALLY_RETURN_IF_ERROR(fs.remove_all(draft));
  Result<Restored> restored = restore_snapshot(of_draft, fs, snapshot, /*writes_member_folder=*/false);
  if (!restored.is_ok()) {
    (void)fs.remove_all(draft);
    return restored.status();
  }
  RALLY_RETURN_IF_ERROR(fs.rename(draft, replacement_in(dir)));
  RALLY_RETURN_IF_ERROR(fs.sync_directory(dir));
  Result<std::string> former = move_replacement_up(options, fs);
  if (!former.is_ok())
    return Status(former.status().code(),
                  former.status().message() + ". The member's next start finishes the replacement");
  return Replaced{std::move(*restored), std::move(*former)};
}

bool has_unfinished_replacement(storage::FileSystem& fs, const std::string& data_dir) {
  return is_known_to_exist(fs, replacement_in(data_dir));
}

Status finish_replacement(const Options& options, storage::FileSystem& fs) {
  return has_unfinished_replacement(fs, options.data_dir) ? move_replacement_up(options, fs).status()
                                                          : Status::ok();
}

}  // namespace rallypoint::server
