#include "server/lifecycle/recovery/member_mirror.h"

#include <cstdlib>
#include <filesystem>

#include "server/lifecycle/directory/crash_guard.h"
#include "server/lifecycle/directory/state_engine.h"
#include "storage/fs/disk_budget.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

/// Table files and snapshots are large and never change, so links to them suffice.
Status mirror_member_files(const std::filesystem::path& from, const std::filesystem::path& to) {
  namespace files = std::filesystem;
  try {
    if (files::exists(from / kLeftOutFile)) files::copy_file(from / kLeftOutFile, to / kLeftOutFile);
    for (const char* name : {"state", "wal"}) {
      if (!files::exists(from / name)) continue;
      files::create_directory(to / name);
      for (const files::directory_entry& entry : files::recursive_directory_iterator(from / name)) {
        const files::path target = to / entry.path().lexically_relative(from);
        if (target.parent_path().filename() == storage::KeptEntries::kFolderName) continue;
        if (entry.is_directory())
          files::create_directory(target);
        else if (target.extension() == ".sst" || target.extension() == ".blob" ||
                 target.parent_path().filename() == "snapshot")
          files::create_symlink(files::absolute(entry.path()), target);
        else
          files::copy_file(entry.path(), target);
      }
    }
  } catch (const files::filesystem_error& error) {
    return Status::unavailable(error.what());
  }
  return Status::ok();
}

Status look_in_mirror(const std::string& data_dir, const std::string& mirror,
                      const std::function<Status(Bootstrapped&)>& look) {
  storage::PosixFileSystem fs;
  const auto file = read_identity(fs, data_dir);
  if (!file.is_ok()) return file.status();
  if (!*file) return Status::ok();
  RALLY_RETURN_IF_ERROR(mirror_member_files(data_dir, mirror));
  if ((*file)->has_restored()) {  // It has rows, but no log yet.
    const auto directory = storage::StateDirectory::open(fs, mirror + "/state");
    if (!directory.is_ok()) return directory.status();
    auto engine = state_engine_opener()(directory->current().path);
    if (!engine.is_ok()) return engine.status();
    auto machine = StateMachine::open(std::move(*engine), {});
    if (!machine.is_ok()) return machine.status();
    Bootstrapped restored{.machine = std::move(*machine)};
    return look(restored);
  }
  const auto guard = CrashGuard::open(fs, mirror);
  if (!guard.is_ok()) return guard.status();
  auto member = open_member(fs, mirror, identity_of(**file), {state_engine_opener()});
  if (!member.is_ok()) return member.status();
  member->machine->set_guard(guard->get());
  return look(*member);
}

}  // namespace

std::vector<std::string> temporary_folders() {
  // Our image has no /tmp, but container engines mount /dev/shm.
  std::vector<std::string> folders = {"/tmp", "/dev/shm"};
  if (const char* given = std::getenv("TMPDIR"); given != nullptr && *given != '\0')
    folders.insert(folders.begin(), given);
  return folders;
}

Status look_at_member(const std::string& data_dir, const std::function<Status(Bootstrapped&)>& look) {
  for (const std::string& parent : temporary_folders()) {
    std::string mirror = parent + "/rallypoint-check-XXXXXX";
    if (::mkdtemp(mirror.data()) == nullptr) continue;
    Status status = look_in_mirror(data_dir, mirror, look);
    std::error_code ignored;
    std::filesystem::remove_all(mirror, ignored);
    if (status.is_ok() || status.code() == Code::kUnavailable) return status;
    if (storage::is_lack_of_room(status)) return Status::unavailable(parent + " has no room; set TMPDIR");
    std::string text = status.message();
    for (size_t at = text.find(mirror); at != std::string::npos; at = text.find(mirror, at))
      text.replace(at, mirror.size(), data_dir);
    return {status.code(), text};
  }
  return Status::unavailable("there is no temporary folder; set TMPDIR");
}

}  // namespace rallypoint::server
