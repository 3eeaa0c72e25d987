#include "server/common/system/descriptors.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

namespace rallypoint::server {

void open_standard_descriptors() {
  for (int descriptor = 0; descriptor <= STDERR_FILENO;) {  // open() returns the lowest free number
    descriptor = ::open("/dev/null", O_RDWR);
    if (descriptor < 0) descriptor = ::open("/", O_RDONLY);  // without /dev: writing fails, and does no harm
    if (descriptor < 0) return;
    if (descriptor > STDERR_FILENO) ::close(descriptor);
  }
}

void raise_descriptor_limit() {
  rlimit files{};
  if (::getrlimit(RLIMIT_NOFILE, &files) != 0 || files.rlim_cur == files.rlim_max) return;
  files.rlim_cur = files.rlim_max;
  ::setrlimit(RLIMIT_NOFILE, &files);
}

uint64_t count_open_descriptors() {
  // Since Linux 6.2 the size is the count. Listing takes milliseconds with thousands of connections.
  if (struct stat status{}; ::stat("/proc/self/fd", &status) == 0 && status.st_size > 0)
    return static_cast<uint64_t>(status.st_size);
  uint64_t count = 0;
  if (DIR* directory = ::opendir("/proc/self/fd")) {
    while (::readdir(directory) != nullptr) ++count;
    ::closedir(directory);
  }
  return count > 3 ? count - 3 : 0;  // ".", ".." and the directory itself
}

}  // namespace rallypoint::server
