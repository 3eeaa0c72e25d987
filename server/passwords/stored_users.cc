#include "server/passwords/stored_users.h"

#include <cstdlib>
#include <filesystem>
#include <initializer_list>

#include "server/directory/bootstrap.h"
#include "server/directory/crash_guard.h"
#include "server/recovery/refounding.h"
#include "storage/engine/rocks_engine.h"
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
    return Status::failed_precondition(error.what());
  }
  return Status::ok();
}

Result<StoredUsers> read_users_in_mirror(const std::string& data_dir, const std::string& mirror) {
  storage::PosixFileSystem fs;
  const auto file = read_identity(fs, data_dir);
  if (!file.is_ok()) return file.status();
  if (!*file) return StoredUsers();
  RALLY_RETURN_IF_ERROR(mirror_member_files(data_dir, mirror));
  if ((*file)->has_restored()) {  // It has rows, but no log yet.
    const auto directory = storage::StateDirectory::open(fs, mirror + "/state");
    if (!directory.is_ok()) return directory.status();
    auto engine = storage::open_rocks_engine(directory->current().path);
    if (!engine.is_ok()) return engine.status();
    const auto machine = StateMachine::open(std::move(*engine), {});
    if (!machine.is_ok()) return machine.status();
    return StoredUsers{(*machine)->auth().policy(), holds_client_data(**machine)};
  }
  const auto guard = CrashGuard::open(fs, mirror);
  if (!guard.is_ok()) return guard.status();
  const auto member = open_member(fs, mirror, identity_of(**file), {storage::open_rocks_engine});
  if (!member.is_ok()) return member.status();
  StateMachine& machine = *member->machine;
  machine.set_guard(guard->get());
  RALLY_RETURN_IF_ERROR(apply_whole_log(machine, member->restored.entries));
  return StoredUsers{machine.auth().policy(), holds_client_data(machine)};
}

}  // namespace

bool holds_client_data(const StateMachine& machine) {
  const RallyState& rally = machine.rally();
  return machine.v3().keyspace().revision() > 1 || machine.v3().lessor().size() != 0 ||
         machine.tree().index() > v2::Tree::kFirstIndex || rally.runs().size() != 0 ||
         rally.jobs().size() != 0 || rally.store().runs() != 0;
}

Result<StoredUsers> read_stored_users(const std::string& data_dir) {
  // Our image has no /tmp, but container engines mount /dev/shm.
  for (const char* parent : std::initializer_list<const char*>{std::getenv("TMPDIR"), "/tmp", "/dev/shm"}) {
    if (parent == nullptr || *parent == '\0') continue;
    std::string mirror = std::string(parent) + "/rallypoint-check-XXXXXX";
    if (::mkdtemp(mirror.data()) == nullptr) continue;
    Result<StoredUsers> users = read_users_in_mirror(data_dir, mirror);
    std::error_code ignored;
    std::filesystem::remove_all(mirror, ignored);
    return users;
  }
  return Status::failed_precondition("there is no temporary folder; set TMPDIR");
}

}  // namespace rallypoint::server
