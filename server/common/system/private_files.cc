#include "server/common/system/private_files.h"

#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <system_error>

#include "raft/base/file_modes.h"
#include "server/common/obs/logging.h"

namespace rallypoint::server {
namespace {

/// Returns true if the group could read the entry, and now cannot.
bool set_data_mode(const std::filesystem::path& path) {
  struct stat status{};
  if (::stat(path.c_str(), &status) != 0 || status.st_uid != ::geteuid()) return false;
  // The sticky bit marks a directory for everybody, such as /tmp.
  if ((status.st_mode & S_ISVTX) != 0) return false;
  const bool is_directory = S_ISDIR(status.st_mode);
  const mode_t group = (is_directory ? file_modes::for_directory() : file_modes::for_file()) & S_IRWXG;
  // The bit set-group-ID stays, so that new files keep the group of a volume. A group with access needs it.
  mode_t mode = (status.st_mode & ALLPERMS & ~(S_IRWXG | S_IRWXO)) | group;
  if (group != 0 && is_directory && status.st_gid != ::getegid()) mode |= S_ISGID;
  return mode != (status.st_mode & ALLPERMS) && ::chmod(path.c_str(), mode) == 0 &&
         (status.st_mode & ~mode & S_IRGRP) != 0;
}

/// The top may be a link, as to a log on another disk. Links below it are not followed.
bool set_data_modes_of_tree(const std::filesystem::path& top) {
  bool has_closed = set_data_mode(top);
  std::error_code error;
  for (std::filesystem::recursive_directory_iterator it(top, error), end; !error && it != end;
       it.increment(error))
    if (std::error_code ignored; !it->is_symlink(ignored)) has_closed |= set_data_mode(it->path());
  return has_closed;
}

}  // namespace

void grant_group_access() {
  file_modes::g_has_group_access = true;
  // A Unix socket needs the right to write, which stays as the umask has it.
  ::umask(::umask(S_IRWXG | S_IRWXO) & ~(S_IRGRP | S_IXGRP));
}

void make_private(const std::string& directory, const std::function<bool(std::string_view)>& is_ours) {
  bool is_shared = false, has_closed = false;
  std::error_code error;
  for (std::filesystem::directory_iterator it(directory, error), end; !error && it != end;
       it.increment(error)) {
    const std::string name = it->path().filename();
    if (is_ours(name))
      has_closed |= set_data_modes_of_tree(it->path());
    else if (name != "lost+found")
      is_shared = true;
  }
  if (!is_shared && !error) has_closed |= set_data_mode(directory);
  if (has_closed)
    log_info("closed a directory to its group; if a backup program must read it, start with --group-access",
             {{"path", directory}});
}

}  // namespace rallypoint::server
