#include "server/system/descriptors.h"

#include <fcntl.h>
#include <sys/resource.h>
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

}  // namespace rallypoint::server
