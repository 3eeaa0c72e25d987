#include "client/c/fork_safety.h"

#include <pthread.h>

#include <boost/asio/post.hpp>
#include <condition_variable>
#include <cstdint>
#include <future>
#include <mutex>
#include <set>
#include <utility>

namespace rallypoint::client::binding {
namespace {

struct ForkState {
  void before_fork() {
    loops_mutex.lock();
    for (LoopThread* loop : loops) loop->post([this] { pause_loop(); });
    std::unique_lock lock(mutex);
    changed.wait(lock, [this] { return paused_loops == loops.size(); });
    is_forking = true;  // Not earlier, because a loop may need a guard to finish its handler.
    changed.wait(lock, [this] { return guards == 0; });
  }

  void pause_loop() {
    std::unique_lock lock(mutex);
    ++paused_loops;
    changed.notify_all();
    changed.wait(lock, [this, before = forks] { return forks != before; });
  }

  void after_fork() {
    const std::lock_guard lock(mutex);
    is_forking = false;
    paused_loops = 0;
    ++forks;
    changed.notify_all();
    loops_mutex.unlock();
  }

  std::mutex loops_mutex;  ///< Held during a fork, and while a loop's thread starts or ends.
  std::set<LoopThread*> loops;

  std::mutex mutex;  ///< Protects the fields below.
  std::condition_variable changed;
  size_t paused_loops = 0;
  size_t guards = 0;
  uint64_t forks = 0;
  bool is_forking = false;
};

/// It is never destroyed, because threads may outlive main(). A child has none of the loops and starts anew.
ForkState* fork_state = [] {
  ::pthread_atfork([] { fork_state->before_fork(); }, [] { fork_state->after_fork(); },
                   [] { fork_state = new ForkState; });
  return new ForkState;
}();

}  // namespace

ForkGuard::ForkGuard() {
  std::unique_lock lock(fork_state->mutex);
  fork_state->changed.wait(lock, [] { return !fork_state->is_forking; });
  ++fork_state->guards;
}

ForkGuard::~ForkGuard() {
  const std::lock_guard lock(fork_state->mutex);
  if (--fork_state->guards == 0 && fork_state->is_forking) fork_state->changed.notify_all();
}

LoopThread::LoopThread() {
  const std::lock_guard lock(fork_state->loops_mutex);
  thread_ = std::thread([this] { context_.run(); });
  fork_state->loops.insert(this);
}

LoopThread::~LoopThread() {
  const std::lock_guard lock(fork_state->loops_mutex);
  fork_state->loops.erase(this);
  work_.reset();
  thread_.join();
}

void LoopThread::post(std::function<void()> work) {
  boost::asio::post(context_, std::move(work));
}

void LoopThread::run(const std::function<void()>& work) {
  std::packaged_task<void()> task(std::cref(work));
  auto done = task.get_future();
  boost::asio::post(context_, [task = std::move(task)]() mutable { task(); });
  done.get();
}

}  // namespace rallypoint::client::binding
