#include "server/node/shared_loop.h"

#include <sys/prctl.h>

#include <boost/asio/steady_timer.hpp>
#include <chrono>

#include "server/node/node_loop.h"
#include "server/system/cores.h"

namespace rallypoint::server {
namespace {
/// Completions handled in one round: a client that sends without a pause must not keep the node waiting.
constexpr int kRoundMax = 256;
constexpr unsigned kFewCores = 2;
/// A round that took so many requests is busy: the loop rests before it looks at the sockets again.
constexpr uint64_t kBusyRequests = 2;
constexpr auto kRest = std::chrono::microseconds(100);
/// After a round of polls alone (RallyCall::patient): they do not mind, and thousands a second come one by one otherwise.
constexpr auto kPatientRest = std::chrono::milliseconds(1);
/// After a round of pings alone, once nobody has asked for anything for kQuiet.
constexpr Duration kQuietRest = Duration::millis(20), kQuiet = Duration::seconds(1);
constexpr unsigned long kTimerSlackNs = 1000;  // the kernel's own would add half as much again to the rest
}  // namespace

SharedLoop::~SharedLoop() { join(); }

bool SharedLoop::pays_off() { return usable_cores() <= kFewCores; }

void SharedLoop::start(NodeLoop& node) {
  // From a handler of this thread the node's turn follows anyway.
  node.mailbox().set_waker([this] {
    if (!executor_.is_here()) executor_.post([] {});
  });
  thread_ = std::thread([this, &node] { run(node); });
}

void SharedLoop::join() {
  if (thread_.joinable()) thread_.join();
}

void SharedLoop::run(NodeLoop& node) {
  ::prctl(PR_SET_TIMERSLACK, kTimerSlackNs);
  executor_.begin();
  uint64_t taken = 0, patient_taken = 0, rally_taken = 0, pings_taken = 0;
  boost::asio::steady_timer pause(executor_.context());
  while (!node.is_done()) {
    const uint64_t requests = node.requests_taken() - std::exchange(taken, node.requests_taken());
    const uint64_t rally = node.rally_taken() - std::exchange(rally_taken, node.rally_taken());
    const uint64_t patient = node.patient_taken() - std::exchange(patient_taken, node.patient_taken());
    const uint64_t pings = executor_.pings_taken() - std::exchange(pings_taken, executor_.pings_taken());
    if (requests != 0 && requests == patient) std::this_thread::sleep_for(kPatientRest);
    else if (requests - patient - rally >= kBusyRequests) std::this_thread::sleep_for(kRest);
    else if (pings != 0 && !executor_.has_posted()) std::this_thread::sleep_for(std::chrono::microseconds(node.may_rest(kQuiet, kQuietRest).us));
    if (!node.wants_turn() && !executor_.has_posted()) {
      const std::chrono::steady_clock::time_point until(std::chrono::microseconds(node.next_tick().us));
      // run_one_until() rounds up to milliseconds, and a pause between slices is shorter.
      if (node.has_slices() && pause.expiry() != until) {
        pause.expires_at(until);
        pause.async_wait([](boost::system::error_code) {});
      }
      executor_.context().run_one_until(until);
    }
    serve_sockets();
    executor_.run_posted();
    if (!node.wants_turn()) continue;
    node.turn();
    executor_.run_posted();
  }
  serve_sockets();
  executor_.run_posted();
}

void SharedLoop::serve_in_turn() {
  serve_sockets();
  executor_.run_posted();
}

void SharedLoop::serve_sockets() {
  for (int i = 0; i < kRoundMax && executor_.context().poll_one() != 0; ++i) {
  }
}

}  // namespace rallypoint::server
