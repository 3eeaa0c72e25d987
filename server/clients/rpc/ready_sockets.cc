#include "server/clients/rpc/ready_sockets.h"

#include <sys/epoll.h>

#include <array>
#include <cerrno>

#include "raft/base/check.h"

namespace rallypoint::server {
namespace {
/// At a time: others have their turn in between.
constexpr int kEventsMax = 256;
}  // namespace

ReadySockets::ReadySockets(LoopExecutor& executor, OnReady on_ready) : executor_(executor), epoll_(executor.context()), on_ready_(std::move(on_ready)) {
  const int set = ::epoll_create1(EPOLL_CLOEXEC);
  RALLY_CHECK(set >= 0, "epoll_create1, errno", errno);
  epoll_.assign(set);
}

void ReadySockets::add(int socket, uint32_t tag) {
  epoll_event event{EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, {.u64 = tag}};
  RALLY_CHECK(::epoll_ctl(epoll_.native_handle(), EPOLL_CTL_ADD, socket, &event) == 0, "epoll_ctl, errno", errno);
  if (!std::exchange(armed_, true)) arm();
}

void ReadySockets::arm() {
  epoll_.async_wait(boost::asio::posix::stream_descriptor::wait_read, [this](boost::system::error_code error) {
    if (error) return;
    serve();
    executor_.post([this] { arm(); });  // not before the node has had its turn
  });
}

void ReadySockets::serve() {
  std::array<epoll_event, kEventsMax> events;
  const int count = ::epoll_wait(epoll_.native_handle(), events.data(), kEventsMax, 0);
  for (int i = 0; i < count; ++i) {
    const uint32_t what = events[i].events;
    const bool ended = (what & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) != 0;
    on_ready_(static_cast<uint32_t>(events[i].data.u64), {ended || (what & EPOLLIN) != 0, (what & (EPOLLOUT | EPOLLERR | EPOLLHUP)) != 0, ended});
  }
}

}  // namespace rallypoint::server
