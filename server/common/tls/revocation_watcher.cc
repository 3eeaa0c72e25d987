#include "server/common/tls/revocation_watcher.h"

#include <poll.h>
#include <pthread.h>
#include <sys/eventfd.h>
#include <sys/inotify.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <filesystem>

namespace rallypoint::server {
namespace {

/// inotify misses changes on network file systems and behind symbolic links, and a user may have none left.
constexpr int kRevocationPollMillis = 1000;

}  // namespace

RevocationWatcher::RevocationWatcher(const MemberTls& tls) {
  for (const auto& context : {tls.clients, tls.tcpstore, tls.from_peers, tls.to_peers})
    if (context && !context->settings().crl_file.empty()) contexts_.push_back(context);
  if (contexts_.empty()) return;
  stop_ = ::eventfd(0, EFD_CLOEXEC);
  RALLY_CHECK(stop_ >= 0);
  changes_ = ::inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
  for (const auto& context : contexts_)
    ::inotify_add_watch(changes_, std::filesystem::path(context->settings().crl_file).parent_path().c_str(),
                        IN_CLOSE_WRITE | IN_MOVED_TO);
  // Signals are for the main thread, and a new thread inherits the mask.
  sigset_t all, before;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  thread_ = std::thread([this] { run(); });
  pthread_sigmask(SIG_SETMASK, &before, nullptr);
  pthread_setname_np(thread_.native_handle(), "revocations");
}

RevocationWatcher::~RevocationWatcher() {
  if (!thread_.joinable()) return;
  ::eventfd_write(stop_, 1);
  thread_.join();
  ::close(stop_);
  if (changes_ >= 0) ::close(changes_);
}

void RevocationWatcher::run() const {
  for (;;) {
    std::array<pollfd, 2> watched{{{stop_, POLLIN, 0}, {changes_, POLLIN, 0}}};
    ::poll(watched.data(), watched.size(), kRevocationPollMillis);
    if (watched[0].revents != 0) return;
    std::array<char, 4096> events;
    while (::read(changes_, events.data(), events.size()) > 0) continue;
    for (const auto& context : contexts_) context->refresh_revocations();
  }
}

}  // namespace rallypoint::server
