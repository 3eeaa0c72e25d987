// A library to be preloaded: the wall clock of the process is wrong by WRONG_CLOCK seconds. Its monotonic clock is not, and
// neither are its sleeps (which libfaketime breaks for Python 3.11).
#include <sys/syscall.h>
#include <sys/time.h>
#include <unistd.h>

#include <cstdlib>
#include <ctime>

static time_t skew() {
  static const char* const text = std::getenv("WRONG_CLOCK");
  static const time_t seconds = text == nullptr ? 0 : std::atol(text);
  return seconds;
}

extern "C" int clock_gettime(clockid_t clock, struct timespec* now) noexcept {
  const long failed = syscall(SYS_clock_gettime, clock, now);
  if (failed == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += skew();
  return static_cast<int>(failed);
}

extern "C" int gettimeofday(struct timeval* now, void*) noexcept {
  struct timespec exact {};
  const int failed = clock_gettime(CLOCK_REALTIME, &exact);
  now->tv_sec = exact.tv_sec, now->tv_usec = exact.tv_nsec / 1000;
  return failed;
}

extern "C" time_t time(time_t* out) noexcept {
  struct timespec exact {};
  clock_gettime(CLOCK_REALTIME, &exact);
  if (out != nullptr) *out = exact.tv_sec;
  return exact.tv_sec;
}
