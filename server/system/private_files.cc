#include "server/system/private_files.h"

#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <system_error>

namespace rallypoint::server {
namespace {

/// The bit set-group-ID stays, so that new files keep the group of a volume.
void restrict_to_owner(const std::filesystem::path& path) {
  constexpr mode_t kOthers = S_IRWXG | S_IRWXO;
  struct stat status {};
  if (::stat(path.c_str(), &status) != 0 || status.st_uid != ::geteuid()) return;
  // The sticky bit marks a directory for everybody, such as /tmp.
  if ((status.st_mode & kOthers) != 0 && (status.st_mode & S_ISVTX) == 0)
    ::chmod(path.c_str(), status.st_mode & ALLPERMS & ~kOthers);
}

/// The top may be a link, as to a log on another disk. Links below it are not followed.
void restrict_tree_to_owner(const std::filesystem::path& top) {
  restrict_to_owner(top);
  std::error_code error;
  for (std::filesystem::recursive_directory_iterator it(top, error), end; !error && it != end;
       it.increment(error))
    if (std::error_code ignored; !it->is_symlink(ignored)) restrict_to_owner(it->path());
}

}  // namespace

void make_private(const std::string& directory, const std::function<bool(std::string_view)>& is_ours) {
  bool is_shared = false;
  std::error_code error;
  for (std::filesystem::directory_iterator it(directory, error), end; !error && it != end;
       it.increment(error)) {
    const std::string name = it->path().filename();
    if (is_ours(name))
      restrict_tree_to_owner(it->path());
    else if (name != "lost+found")
      is_shared = true;
  }
  if (!is_shared && !error) restrict_to_owner(directory);
}

}  // namespace rallypoint::server
