// ReadWorkers: the threads that read rows from the engine and copy large answers, so that the node loop waits
// for neither. They start when they are first needed.
//
// Short tasks go first, and long ones never take the last thread, so a get does not wait behind lists.
// The callers bound the queues: each open call has at most one task. Thread safe.
#pragma once

#include <pthread.h>

#include <algorithm>
#include <condition_variable>
#include <deque>
#include <functional>
#include <mutex>
#include <thread>
#include <utility>
#include <vector>

namespace rallypoint::server {

class ReadWorkers {
 public:
  /// `threads_max` is at least 2.
  explicit ReadWorkers(size_t threads_max) : threads_max_(threads_max) {}
  ~ReadWorkers() { stop(); }
  ReadWorkers(const ReadWorkers&) = delete;
  ReadWorkers& operator=(const ReadWorkers&) = delete;

  void post(std::function<void()> task, bool is_long) {
    {
      const std::lock_guard lock(mutex_);
      (is_long ? long_ : short_).push_back(std::move(task));
      if (threads_.size() < std::min(++unfinished_, threads_max_)) threads_.emplace_back([this] { run(); });
    }
    has_task_.notify_one();
  }

  /// Finishes the tasks. Nothing may be posted meanwhile or later.
  void stop() {
    {
      const std::lock_guard lock(mutex_);
      is_stopping_ = true;
    }
    has_task_.notify_all();
    for (std::thread& thread : std::exchange(threads_, {})) thread.join();
  }

 private:
  using Task = std::function<void()>;

  [[nodiscard]] bool may_start_long() const { return !long_.empty() && running_long_ + 1 < threads_max_; }

  void run() {
    ::pthread_setname_np(::pthread_self(), "read");
    for (std::unique_lock lock(mutex_);;) {
      has_task_.wait(lock, [this] { return !short_.empty() || may_start_long() || is_stopping_; });
      // One long task always runs, or a stream of short ones would keep all of them waiting.
      const bool is_long = may_start_long() && (short_.empty() || running_long_ == 0);
      std::deque<Task>& queue = is_long ? long_ : short_;
      if (queue.empty()) return;
      Task task = std::move(queue.front());
      queue.pop_front();
      running_long_ += is_long ? 1 : 0;
      lock.unlock();
      std::exchange(task, nullptr)();
      lock.lock();
      running_long_ -= is_long ? 1 : 0;
      --unfinished_;
    }
  }

  const size_t threads_max_;
  std::mutex mutex_;
  std::condition_variable has_task_;
  std::deque<Task> short_, long_;
  size_t unfinished_ = 0, running_long_ = 0;
  bool is_stopping_ = false;
  std::vector<std::thread> threads_;
};

}  // namespace rallypoint::server
