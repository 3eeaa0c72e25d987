#include "storage/fs/replaced_file.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <filesystem>
#include <system_error>
#include <utility>

#include "storage/fs/bucket.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::storage {
namespace {

/// Linux follows no more. A longer chain is refused.
constexpr int kFollowedLinksMax = 40;

Status failed_to(const char* action, const std::string& path, int error = errno) {
  return Status::failed_precondition(std::string("can't ") + action + " " + path + ": " +
                                     std::generic_category().message(error));
}

Status not_regular(const std::string& path, mode_t mode) {
  const char* kind = S_ISDIR(mode)    ? "a directory"
                     : S_ISLNK(mode)  ? "a symbolic link"
                     : S_ISFIFO(mode) ? "a pipe"
                     : S_ISSOCK(mode) ? "a socket"
                                      : "a device";
  return Status::failed_precondition(path + " is " + kind + ", and only a regular file can be replaced");
}

/// Opens and locks a temporary file. Only the holder of the lock may remove or rename it.
Result<int> lock_temporary(const std::string& path, int flags, mode_t mode) {
  const int descriptor = ::open(path.c_str(), flags | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, mode);
  if (descriptor < 0) return failed_to("open", path);
  // Some network file systems have no locks. A single writer works there too.
  const bool is_locked_by_other = ::flock(descriptor, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK;
  struct stat opened{}, named{};
  if (!is_locked_by_other && ::fstat(descriptor, &opened) == 0 && ::lstat(path.c_str(), &named) == 0 &&
      opened.st_ino == named.st_ino)
    return descriptor;
  ::close(descriptor);
  return Status::failed_precondition("another process is writing " + path + "; wait until it has finished");
}

/// A writer that was killed leaves its temporary file behind.
Status remove_stale_temporary(const std::string& path) {
  struct stat found{};
  if (::lstat(path.c_str(), &found) != 0) return Status::ok();
  if (!S_ISREG(found.st_mode)) return not_regular("the temporary file " + path, found.st_mode);
  const Result<int> stale = lock_temporary(path, O_WRONLY, 0);
  if (!stale.is_ok()) return stale.status();
  Status removed = ::unlink(path.c_str()) == 0 ? Status::ok() : failed_to("remove", path);
  ::close(*stale);
  return removed;
}

}  // namespace

Result<std::string> file_to_replace(const std::string& path) {
  if (path.empty()) return Status::failed_precondition("the name of the file is empty");
  struct stat found{};
  if (::stat(path.c_str(), &found) == 0) {
    if (!S_ISREG(found.st_mode)) return not_regular(path, found.st_mode);
  } else if (errno != ENOENT) {
    return failed_to("open", path);
  }
  std::filesystem::path file = path;
  for (int links = 0; links <= kFollowedLinksMax; ++links) {
    const bool exists = ::lstat(file.c_str(), &found) == 0;
    // The missing file may be on a volume that is not mounted.
    if (!exists && links > 0)
      return Status::failed_precondition(path + " is a symbolic link to " + file.string() +
                                         ", which does not exist");
    if (!exists || !S_ISLNK(found.st_mode)) return file.string();
    if (found.st_uid != ::geteuid() && found.st_uid != 0)
      return Status::failed_precondition(file.string() +
                                         " is a symbolic link of another user, so it is not followed");
    std::error_code error;
    const std::filesystem::path target = std::filesystem::read_symlink(file, error);
    if (error) return failed_to("follow", file, error.value());
    file = file.parent_path() / target;
  }
  return failed_to("follow", path, ELOOP);
}

ReplacedFile::ReplacedFile(const std::string& path, mode_t mode) {
  status_ = create(path, mode);
}

ReplacedFile::~ReplacedFile() {
  if (descriptor_ < 0) return;
  ::unlink(part_.c_str());
  ::close(descriptor_);
}

Status ReplacedFile::create(const std::string& path, mode_t mode) {
  const Result<std::string> file = file_to_replace(path);
  if (!file.is_ok()) return file.status();
  path_ = *file;
  part_ = path_ + ".part";
  RALLY_RETURN_IF_ERROR(remove_stale_temporary(part_));
  const Result<int> created = lock_temporary(part_, O_WRONLY | O_CREAT | O_EXCL, mode);
  if (created.is_ok()) descriptor_ = *created;
  return created.status();
}

void ReplacedFile::write(std::string_view bytes) {
  while (status_.is_ok() && !bytes.empty()) {
    const ssize_t written = ::write(descriptor_, bytes.data(), bytes.size());
    if (written >= 0) {
      bytes.remove_prefix(static_cast<size_t>(written));
    } else if (errno != EINTR) {
      status_ = failed_to("write", part_);
    }
  }
}

Status ReplacedFile::seal() {
  if (status_.is_ok() && !std::exchange(is_sealed_, true)) status_ = sync_and_reopen();
  return status_;
}

Status ReplacedFile::sync_and_reopen() {
  if (::fsync(descriptor_) != 0) return failed_to("sync", part_);
  // Elsewhere the file stays open, because closing it gives up the lock for a moment.
  if (!may_be_bucket(part_)) return Status::ok();
  if (::close(std::exchange(descriptor_, -1)) != 0) {
    Status failure = failed_to("close", part_);
    ::unlink(part_.c_str());
    return failure;
  }
  const Result<int> locked = lock_temporary(part_, O_RDONLY, 0);
  if (locked.is_ok()) descriptor_ = *locked;
  return locked.status();
}

Status ReplacedFile::finish() {
  if (seal().is_ok()) status_ = rename_durably();
  return status_;
}

Status ReplacedFile::rename_durably() {
  // A download can take hours, in which something else may have got the name.
  if (struct stat found{}; ::lstat(path_.c_str(), &found) == 0 && !S_ISREG(found.st_mode))
    return not_regular(path_, found.st_mode);
  if (std::rename(part_.c_str(), path_.c_str()) != 0) {
    if (errno != ENOSYS && errno != EOPNOTSUPP) return failed_to("rename", part_);
    PosixFileSystem files;
    RALLY_RETURN_IF_ERROR(copy_to_new_file(files, part_, path_));
    ::unlink(part_.c_str());
  }
  ::close(std::exchange(descriptor_, -1));
  const std::filesystem::path parent = std::filesystem::path(path_).parent_path() / ".";
  // A user may be allowed to write to a directory but not to open it, and some file systems can't sync one.
  const int directory = ::open(parent.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (directory < 0) return Status::ok();
  Status synced = ::fsync(directory) == 0 || errno == EINVAL ? Status::ok() : failed_to("sync", parent);
  ::close(directory);
  return synced;
}

}  // namespace rallypoint::storage
