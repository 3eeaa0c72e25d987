#include "server/common/system/gradual_release.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <chrono>
#include <thread>
#include <utility>

namespace rallypoint::server {
namespace {

constexpr off_t kReleasedBytes = 512 << 10;

/// The kernel grants a write lease only to the sole user of a file. A file without a name gets no new users.
bool is_unused(int fd, const struct stat& status) {
  return status.st_nlink == 0 && ::fcntl(fd, F_SETLEASE, F_WRLCK) == 0 &&
         ::fcntl(fd, F_SETLEASE, F_UNLCK) == 0;
}

}  // namespace

GradualRelease::GradualRelease(const std::string& path, std::function<bool()> is_cancelled)
    : fd_(::open(path.c_str(), O_WRONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)),
      is_cancelled_(std::move(is_cancelled)) {}

GradualRelease::~GradualRelease() {
  if (fd_ < 0) return;
  struct stat status{};
  const off_t size = ::fstat(fd_, &status) == 0 && is_unused(fd_, status) ? status.st_size : 0;
  for (off_t left = size - kReleasedBytes; left > 0 && !is_cancelled_(); left -= kReleasedBytes) {
    const auto began = std::chrono::steady_clock::now();
    if (::ftruncate(fd_, left) != 0 || ::fdatasync(fd_) != 0) break;
    std::this_thread::sleep_for(2 * (std::chrono::steady_clock::now() - began));
  }
  ::close(fd_);
}

}  // namespace rallypoint::server
