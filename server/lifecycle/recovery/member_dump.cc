#include "server/lifecycle/recovery/member_dump.h"

#include <filesystem>

#include "server/common/threads/snapshot_point.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/directory/crash_guard.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/directory/state_engine.h"
#include "server/lifecycle/recovery/refounding.h"
#include "server/node/requests/readiness.h"
#include "server/state/state_check.h"

namespace rallypoint::server {
namespace {

Status copy_member_files(const std::filesystem::path& from, const std::filesystem::path& to) {
  for (const char* name : {"wal", "state", kLeftOutFile}) {
    std::error_code error;
    if (std::filesystem::exists(from / name, error))
      std::filesystem::copy(from / name, to / name, std::filesystem::copy_options::recursive, error);
    if (error)
      return Status::failed_precondition("can't copy " + (from / name).string() + " to " + to.string() +
                                         ": " + error.message());
  }
  return Status::ok();
}

}  // namespace

Result<storage::SnapshotInfo> dump_stopped_member(storage::FileSystem& fs, const std::string& data_dir,
                                                  const std::string& work_dir) {
  const auto member = open_stopped_member(fs, data_dir);
  if (!member.is_ok()) return member.status();
  const auto has_diverged = was_found_to_differ(fs, data_dir);
  if (!has_diverged.is_ok()) return has_diverged.status();
  if (*has_diverged)
    return Status::failed_precondition(
        "the state in " + data_dir +
        " was found to differ from the cluster's; restore another member or a backup");
  RALLY_RETURN_IF_ERROR(check_state_is_readable(fs, data_dir));
  RALLY_RETURN_IF_ERROR(fs.remove_all(work_dir));
  RALLY_RETURN_IF_ERROR(fs.create_directories(work_dir));
  RALLY_RETURN_IF_ERROR(copy_member_files(data_dir, work_dir));

  const auto guard = CrashGuard::open(fs, work_dir);
  if (!guard.is_ok()) return guard.status();
  auto opened = open_member(fs, work_dir, member->identity, {state_engine_opener()});
  if (!opened.is_ok()) return opened.status();
  const Bootstrapped& copy = *opened;
  StateMachine& machine = *copy.machine;
  machine.set_guard(guard->get());
  RALLY_RETURN_IF_ERROR(apply_whole_log(machine, copy.restored.entries));
  // A learner that last ran an earlier release has no proof of its data but its place in the membership.
  const bool is_learner = is_learner_by_choice(machine.applied().membership, copy.identity.member);
  if (!is_learner && !has_cluster_data(machine, copy.identity.member, copy.identity.directory))
    return Status::failed_precondition(
        "the member of " + data_dir +
        " had not received the cluster's data; restore another member or a backup");
  return storage::write_snapshot(fs, work_dir, point_of(machine.applied()), *checked_view(*machine.engine()),
                                 nullptr, storage::DiskUse::kEssential);
}

}  // namespace rallypoint::server
