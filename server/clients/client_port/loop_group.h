// LoopGroup runs the net loops that do not share the node's thread. Each has a thread of its own. But then
// most calls wake two threads, and reach the node in batches of one, which doubles their CPU time. So under
// moderate load one of the threads serves all loops in rounds, and gives the node one batch for each round.
// GatherPolicy says when. A connection never changes its loop; the whole loop changes its thread.
//
//              +-- several answers at once, and no thread gathers --> gathers --+
//   own thread-+                                                                +-- policy, stop --> own
//   thread
//              +-- any event while another thread gathers ----------> is lent --+
//
// Only one thread at a time runs a loop, and mutex_ orders the changes. HttpServer owns the group.
#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <ctime>
#include <mutex>
#include <thread>
#include <utility>
#include <vector>

#include "server/clients/client_port/gather_policy.h"
#include "server/clients/rpc/net_loop.h"

namespace rallypoint::server {

class LoopGroup {
 public:
  /// The body of the thread of `loop`. Returns after NetLoop::stop().
  void run(NetLoop& loop) {
    while (loop.serve_next()) {
      const bool has_many_callers = loop.take_answer_count() > 1;
      if (!is_gathering_ && !has_many_callers) continue;
      std::unique_lock lock(mutex_);
      if (is_gathering_) {
        lent_.push_back(&loop);
        ended_.wait(lock, [this, before = ends_] { return ends_ != before; });
      } else if (has_many_callers && policy_.next_try() <= now()) {
        is_gathering_ = true;
        lent_ = {&loop};
        lock.unlock();
        gather(loop.backend());
        lock.lock();
        is_gathering_ = false;
        ++ends_;
        ended_.notify_all();
      }
    }
  }

 private:
  /// As on the shared loop (server/lifecycle/member/shared_loop.cc).
  static constexpr auto kPause = std::chrono::microseconds(100);

  static Duration time_of(clockid_t clock) {
    timespec time{};
    ::clock_gettime(clock, &time);
    return Duration::micros(time.tv_sec * 1'000'000 + time.tv_nsec / 1000);
  }
  static Instant now() { return Instant() + time_of(CLOCK_MONOTONIC); }

  void gather(Backend& backend) {
    policy_.begin(now(), time_of(CLOCK_THREAD_CPUTIME_ID));
    for (std::vector<NetLoop*> loops;;) {
      {
        const std::lock_guard lock(mutex_);
        loops = lent_;
      }
      std::vector<Request> requests;
      size_t answers = 0;
      bool has_more = false, has_stopped = false;
      for (NetLoop* loop : loops) {
        has_more |= loop->serve_ready(requests);
        has_stopped |= loop->context().stopped();
        answers += loop->take_answer_count();
      }
      if (!requests.empty()) backend.submit(std::move(requests));
      if (has_stopped || !policy_.after_round(answers, now(), time_of(CLOCK_THREAD_CPUTIME_ID))) return;
      if (!has_more) std::this_thread::sleep_for(kPause);
    }
  }

  std::mutex mutex_;
  std::atomic<bool> is_gathering_ = false;  ///< It changes only under mutex_.
  GatherPolicy policy_;                     ///< It belongs to the thread that gathers, or else to mutex_.
  std::vector<NetLoop*> lent_;              ///< The loops of the rounds, while a thread gathers.
  uint64_t ends_ = 0;                       ///< How often a thread has stopped gathering.
  std::condition_variable ended_;
};

}  // namespace rallypoint::server
