#include "server/common/system/parent.h"

#include <poll.h>
#include <sys/prctl.h>
#include <unistd.h>

#include <chrono>
#include <csignal>
#include <thread>
#include <utility>

namespace rallypoint::server {
namespace {

/// A stalled disk must not keep the ports open. A later launch removes what is left.
constexpr auto kRemovalTimeMax = std::chrono::seconds(1);

bool is_input_closed() {
  pollfd input = {STDIN_FILENO, 0, 0};
  return ::poll(&input, 1, 0) == 1 && (input.revents & POLLHUP) != 0;
}

[[noreturn]] void remove_and_exit(const std::filesystem::path& folder) {
  std::thread([folder] {
    // Other threads may create a file meanwhile.
    for (std::error_code error; std::filesystem::exists(folder, error);)
      std::filesystem::remove_all(folder, error);
    ::_exit(0);
  }).detach();
  std::this_thread::sleep_for(kRemovalTimeMax);
  ::_exit(0);
}

}  // namespace

Status live_as_long_as_parent(std::filesystem::path folder) {
  sigset_t blocked;
  sigfillset(&blocked);
  for (const int crash : {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT, SIGTRAP, SIGSYS})
    sigdelset(&blocked, crash);
  pthread_sigmask(SIG_SETMASK, &blocked, nullptr);
  const pid_t parent = ::getppid();
  // SIGCONT also reaches a process that is stopped.
  if (::prctl(PR_SET_PDEATHSIG, SIGCONT) != 0)
    return Status::internal("--embedded: the kernel refuses to watch the parent process");
  if (is_input_closed()) remove_and_exit(folder);
  std::thread([parent, folder = std::move(folder)] {
    sigset_t awaited;
    sigemptyset(&awaited);
    sigaddset(&awaited, SIGCONT);
    // The signal also comes from other processes, and when only one thread of the parent ends.
    while (::getppid() == parent) ::sigwaitinfo(&awaited, nullptr);
    remove_and_exit(folder);
  }).detach();
  return Status::ok();
}

}  // namespace rallypoint::server
