#include "server/common/system/directory_owner.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <filesystem>
#include <memory>
#include <string_view>
#include <system_error>
#include <utility>

namespace rallypoint::server {
namespace {

/// A restore makes no deeper tree. Below this depth nothing is changed.
constexpr int kHandedOverDepthMax = 8;

/// A restore opens these names for writing. It removes or replaces its other entries.
bool is_written_in_place(std::string_view name) {
  return name == "LOCK" || name.ends_with(".part");
}

}  // namespace

DirectoryOwner::DirectoryOwner(std::string path) : path_(std::move(path)) {
  struct stat found{};
  if (::stat(path_.c_str(), &found) != 0) return;
  user_ = found.st_uid;
  group_ = found.st_gid;
  std::error_code error;
  for (std::filesystem::directory_iterator it(path_, error), end; !error && it != end; it.increment(error)) {
    std::string name = it->path().filename();
    if (!is_written_in_place(name) && name != "wal" && name != "state" && name != "first-start" &&
        name != "etcd-marker")
      others_.insert(std::move(name));
  }
}

bool DirectoryOwner::is_another_users() const {
  return user_ != 0 && user_ != ::geteuid();
}

Status DirectoryOwner::check_links() const {
  if (!is_another_users()) return Status::ok();
  std::error_code error;
  for (std::filesystem::directory_iterator it(path_, error), end; !error && it != end; it.increment(error)) {
    struct stat found{};
    if (is_written_in_place(it->path().filename().native()) && ::lstat(it->path().c_str(), &found) == 0 &&
        (S_ISLNK(found.st_mode) || (S_ISREG(found.st_mode) && found.st_nlink > 1 && found.st_uid != user_)))
      return Status::failed_precondition(it->path().string() +
                                         " is a link in the directory of another user, so it is not "
                                         "followed; run `rm " +
                                         it->path().string() + "` first");
  }
  return Status::ok();
}

Status DirectoryOwner::hand_over() const {
  if (!is_another_users()) return Status::ok();
  const int directory = ::open(path_.c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC);
  struct stat found{};
  int error = directory < 0 || ::fstat(directory, &found) != 0 ? errno : 0;
  // The path may lead elsewhere by now.
  if (error == 0) error = found.st_uid == user_ ? hand_over_entries(directory, 0) : EPERM;
  if (directory >= 0) ::close(directory);
  if (error == 0) return Status::ok();
  return Status::failed_precondition(path_ + " belongs to another user, who can't be given the new files (" +
                                     std::generic_category().message(error) +
                                     "); before that user starts the member, run as root: chown -R " +
                                     std::to_string(user_) + ":" + std::to_string(group_) + " " + path_);
}

int DirectoryOwner::hand_over_entries(int directory, int depth) const {
  const int listed = ::openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (listed < 0) return errno;
  const std::unique_ptr<DIR, int (*)(DIR*)> entries(::fdopendir(listed), ::closedir);
  if (entries == nullptr) {
    ::close(listed);
    return ENOMEM;
  }
  while (const dirent* entry = ::readdir(entries.get())) {
    const std::string name = entry->d_name;
    if (name == "." || name == ".." || (depth == 0 && others_.contains(name))) continue;
    if (const int error = hand_over_entry(directory, name, depth); error != 0) return error;
  }
  return 0;
}

int DirectoryOwner::hand_over_entry(int directory, const std::string& name, int depth) const {
  // The checks and the change use one descriptor, so the entry can't be swapped between them.
  const int entry = ::openat(directory, name.c_str(), O_PATH | O_NOFOLLOW | O_CLOEXEC);
  if (entry < 0) return errno;
  struct stat found{};
  int error = ::fstat(entry, &found) == 0 ? 0 : errno;
  const bool is_directory = S_ISDIR(found.st_mode) && depth < kHandedOverDepthMax;
  const bool is_plain_file = S_ISREG(found.st_mode) && found.st_nlink == 1;
  if (error == 0 && found.st_uid == ::geteuid() && (is_directory || is_plain_file)) {
    // A directory comes last, because the owner can't change it until then.
    if (is_directory) error = hand_over_entries(entry, depth + 1);
    if (error == 0 && ::fchownat(entry, "", user_, group_, AT_EMPTY_PATH) != 0) error = errno;
  }
  ::close(entry);
  return error;
}

}  // namespace rallypoint::server
