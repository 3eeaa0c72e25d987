#include "server/lifecycle/directory/data_directory.h"

#include <algorithm>
#include <vector>

#include "raft/base/damaged_data.h"
#include "server/common/system/checked_file.h"
#include "server/lifecycle/directory/crash_notes.h"
#include "server/lifecycle/directory/identity.h"
#include "storage/engine/rocks_version.h"
#include "storage/snapshot/state_directory.h"
#include "storage/wal/wal.h"

namespace rallypoint::server {
namespace {

/// The content of kFirstStartFile while `snapshot restore` runs.
constexpr const char* kRestoreMark = "restore\n";

/// Names in a directory but for hidden ones, which file systems leave there; none if it is not there.
Result<std::vector<std::string>> names_in(storage::FileSystem& fs, const std::string& directory) {
  auto there = fs.exists(directory);
  if (!there.is_ok()) return there.status();
  if (!*there) return std::vector<std::string>();
  auto names = fs.list(directory);
  if (names.is_ok()) std::erase_if(*names, [](const std::string& name) { return name.starts_with('.'); });
  return names;
}

/// True if the state in use has a table file. That of a first start has none before the identity is written.
Result<bool> has_rows(storage::FileSystem& fs, const std::string& state,
                      const std::vector<std::string>& names) {
  const auto current = storage::StateDirectory::find_current(fs, state);
  if (!current.is_ok()) return current.status();
  for (const std::string& name : names) {
    const std::string path = (state + "/").append(name);
    // A restore that was cut short was loading rows beside the state in use.
    if (!name.starts_with("state-") || (*current && path != (*current)->path)) continue;
    const auto files = fs.list(path);
    if (!files.is_ok()) return files.status();
    if (std::ranges::any_of(*files, [](const std::string& file) { return file.ends_with(".sst"); }))
      return true;
  }
  return false;
}

bool is_ours_in_state(const std::string& name) {
  return name.starts_with("CURRENT_STATE") || name.starts_with("state-") || name == "snapshot";
}

}  // namespace

Status check_nothing_to_lose(storage::FileSystem& fs, const std::string& dir, bool moves_log) {
  auto log = names_in(fs, dir + "/wal"), state = names_in(fs, dir + "/state");
  if (!log.is_ok()) return log.status();
  if (!state.is_ok()) return state.status();
  if (moves_log) log->clear();
  const auto is_foreign_segment = [](const std::string& name) {
    return !storage::parse_segment_name(name) && name != storage::KeptEntries::kFolderName;
  };
  const auto foreign_log = std::find_if(log->begin(), log->end(), is_foreign_segment);
  const auto foreign_state = std::find_if_not(state->begin(), state->end(), is_ours_in_state);
  if (foreign_log != log->end() || foreign_state != state->end()) {
    const std::string found = foreign_log != log->end() ? "/wal/" + *foreign_log : "/state/" + *foreign_state;
    return Status::failed_precondition("data directory " + dir + " holds another program's files, such as " +
                                       dir + found +
                                       ", which a new member would delete; give another --data-dir");
  }
  const auto is_first_start = fs.exists(dir + "/" + kFirstStartFile);
  if (!is_first_start.is_ok() || *is_first_start) return is_first_start.status();
  const auto has_log = moves_log ? false : storage::Wal::was_written_to(fs, dir + "/wal");
  if (!has_log.is_ok()) return has_log.status();
  const auto has_state = *has_log ? false : has_rows(fs, dir + "/state", *state);
  if (!has_state.is_ok()) return has_state.status();
  if (!*has_log && !*has_state) return Status::ok();
  return Status::failed_precondition("data directory " + dir + " holds the " + (*has_log ? "log" : "state") +
                                     " of a member, but " + dir +
                                     "/identity is missing, without which it can't be "
                                     "read. Put that file back from a copy of the directory; or, " +
                                     kDamagedDataAdvice);
}

Status check_state_is_readable(storage::FileSystem& fs, const std::string& dir) {
  const auto current = storage::StateDirectory::find_current(fs, dir + "/state");
  if (!current.is_ok() || !current->has_value())
    return Status::ok();  // Opening the state reports these cases.
  return storage::check_rocks_version((*current)->path);
}

Status clear_for_new_member(storage::FileSystem& fs, const std::string& dir) {
  for (const char* name : {"wal", "state", kLeftOutFile, kLastCrashFile, kPeersFile, kRecoverFile})
    RALLY_RETURN_IF_ERROR(fs.remove_all(dir + "/" + name));
  return fs.create_directories(dir + "/wal");
}

Status begin_restore(storage::FileSystem& fs, const std::string& dir, bool must_succeed) {
  // After a crash, the rows must not look like those of a member that has lost its identity.
  RALLY_RETURN_IF_ERROR(write_checked_file(fs, dir, kFirstStartFile, must_succeed ? kRestoreMark : "\n"));
  return clear_for_new_member(fs, dir);
}

Status check_no_failed_restore(storage::FileSystem& fs, const std::string& dir) {
  const Result<std::string> mark = read_checked_file(fs, dir, kFirstStartFile);
  if (!mark.is_ok() || *mark != kRestoreMark) return Status::ok();
  return Status::failed_precondition("a restore into " + dir +
                                     " has failed or was interrupted; run it again. To start without the "
                                     "backup's data, empty that directory");
}

Status give_up_identity(storage::FileSystem& fs, const std::string& dir) {
  RALLY_RETURN_IF_ERROR(write_checked_file(fs, dir, kFirstStartFile, "\n"));
  return fs.remove_all(dir + "/" + kIdentityFile);
}

}  // namespace rallypoint::server
