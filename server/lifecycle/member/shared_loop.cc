#include "server/lifecycle/member/shared_loop.h"

#include <sys/prctl.h>
#include <algorithm>
#include <boost/asio/steady_timer.hpp>
#include <chrono>

#include "server/lifecycle/member/local_member.h"

namespace rallypoint::server {
namespace {

constexpr unsigned kFewCores = 2;
/// Further handlers wait until after the turn, so that a client that never pauses cannot starve the node
/// loop.
constexpr int kHandlersPerIterationMax = 256;

/// The sleep after at least kBusyRequests requests. Clients that were answered together send their next
/// requests together, so it halves the CPU time of linearizable reads from 64 callers. A single caller never
/// waits for it. Calls of rallypoint.v1 do not count: 256 ranks exchange addresses a fifth faster without it.
constexpr auto kBusySleep = std::chrono::microseconds(100);
constexpr uint64_t kBusyRequests = 2;
/// The sleep after only polls. Thousands arrive each second, and each would otherwise cost a wake-up. A write
/// that arrives in the meantime waits too.
constexpr auto kPollSleep = std::chrono::milliseconds(1);
/// The sleep after only pings of agents, if the member has had no other demand for kQuietTime.
constexpr Duration kPingSleep = Duration::millis(20);
constexpr Duration kQuietTime = Duration::seconds(1);
/// The kernel's default would lengthen kBusySleep by half.
constexpr unsigned long kTimerSlackNs = 1000;

}  // namespace

SharedLoop::~SharedLoop() {
  join();
}

bool SharedLoop::pays_off(unsigned threads) {
  return threads <= kFewCores;
}

void SharedLoop::start(LocalMember& member) {
  thread_ = std::thread([this, &member] { run(member); });
}

void SharedLoop::join() {
  if (thread_.joinable()) thread_.join();
}

void SharedLoop::run(LocalMember& member) {
  NodeLoop& node = member.loop();
  ::prctl(PR_SET_TIMERSLACK, kTimerSlackNs);
  ::prctl(PR_SET_NAME, "node");
  executor_.attach_thread();
  boost::asio::steady_timer slice_timer(executor_.context());
  while (!member.is_done()) {
    sleep_for_larger_batch(node);
    if (!node.wants_turn() && !executor_.has_posted()) {
      const std::chrono::steady_clock::time_point until(std::chrono::microseconds(node.next_tick().us));
      // run_one_until() rounds up to milliseconds, and a pause between slices is shorter.
      if (node.has_slices() && slice_timer.expiry() != until) {
        slice_timer.expires_at(until);
        slice_timer.async_wait([](boost::system::error_code) {});
      }
      executor_.context().run_one_until(until);
    }
    serve_sockets();
    if (!node.wants_turn()) continue;
    member.turn();
    executor_.run_posted();
  }
  serve_sockets();
}

/// The length of the sleep depends on what the last iteration received.
void SharedLoop::sleep_for_larger_batch(NodeLoop& node) {
  const LoadMeter::Counts requests = node.take_request_counts();
  const uint64_t pings = executor_.take_ping_count();
  if (has_net_loop_ && requests.polls != 0 && requests.rally_calls + requests.others == 0) {
    std::this_thread::sleep_for(kPollSleep);
  } else if (requests.others >= kBusyRequests) {
    std::this_thread::sleep_for(kBusySleep);
  } else if (pings != 0 && !executor_.has_posted()) {
    const Duration sleep = std::min(node.idle_time_left(kQuietTime), kPingSleep);
    std::this_thread::sleep_for(std::chrono::microseconds(sleep.us));
  }
}

void SharedLoop::serve_sockets() {
  for (int i = 0; i < kHandlersPerIterationMax; ++i)
    if (executor_.context().poll_one() == 0) break;
  executor_.run_posted();
}

}  // namespace rallypoint::server
