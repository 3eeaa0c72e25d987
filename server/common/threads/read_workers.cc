#include "server/common/threads/read_workers.h"

#include <pthread.h>
#include <sys/resource.h>

#include <algorithm>
#include <atomic>
#include <future>
#include <utility>

namespace rallypoint::server {
namespace {

/// Any other task lowers the limit by one, so it rises if more than a fifth of the tasks sleep.
constexpr size_t kThreadsPerSleepingTask = 4;
/// Then a helper goes to the end of the queue, so that other tasks do not wait for a large one.
constexpr size_t kReadsPerHelperTurn = 4;

/// Unlike the time that a task takes, this does not rise when the thread is only preempted.
long sleeps_of_thread() {
  rusage usage{};
  ::getrusage(RUSAGE_THREAD, &usage);
  return usage.ru_nvcsw;
}

}  // namespace

/// The reads of one task. A late helper finds none left, and does not touch `read`.
struct ReadWorkers::SharedReads {
  SharedReads(size_t first, size_t end, const Read& function)
      : next(first), unfinished(end - first), count(end), read(function) {}

  bool run_one() {
    const size_t number = next++;
    if (number >= count) return false;
    read(number);
    if (--unfinished == 0) all_done.set_value();
    return true;
  }

  std::atomic<size_t> next, unfinished;
  const size_t count;
  const Read& read;
  std::promise<void> all_done;
};

void ReadWorkers::post(std::function<void()> task, bool is_long) {
  std::unique_lock lock(mutex_);
  (is_long ? long_ : short_).push_back(std::move(task));
  wake_threads(lock);
}

void ReadWorkers::stop() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
  }
  has_wakeup_.notify_all();
  for (std::thread& thread : std::exchange(threads_, {})) thread.join();
}

void ReadWorkers::spread(size_t count, const Read& read) {
  size_t done = 0;
  for (const long sleeps = sleeps_of_thread(); done < count && (done == 0 || sleeps_of_thread() == sleeps);)
    read(done++);
  if (done == count) return;
  const auto reads = std::make_shared<SharedReads>(done, count, read);
  const std::future<void> all_done = reads->all_done.get_future();
  const size_t helpers = std::min(count - done, kThreadsMax) - 1;
  std::unique_lock lock(mutex_);
  awake_max_ = std::min(awake_max_ + helpers, kThreadsMax);
  short_.insert(short_.end(), helpers, [this, reads] { help(reads); });
  wake_threads(lock);
  while (reads->run_one()) continue;
  all_done.wait();
}

void ReadWorkers::help(const std::shared_ptr<SharedReads>& reads) {
  for (size_t i = 0; i < kReadsPerHelperTurn; ++i)
    if (!reads->run_one()) return;
  const std::lock_guard lock(mutex_);
  short_.emplace_back([this, reads] { help(reads); });
}

size_t ReadWorkers::startable_long() const {
  return std::min(long_.size(), busy_max_ - 1 - running_long_);
}

void ReadWorkers::wake_threads(std::unique_lock<std::mutex>& lock) {
  const size_t wanted = is_stopping_ ? 0 : std::min(awake_max_, running_ + short_.size() + startable_long());
  size_t woken = 0;
  for (; awake_ < wanted; ++awake_) {
    if (awake_ < threads_.size())
      ++woken;
    else
      threads_.emplace_back([this] { work(); });
  }
  wakeups_ += woken;
  lock.unlock();
  for (; woken > 0; --woken) has_wakeup_.notify_one();
}

void ReadWorkers::work() {
  ::pthread_setname_np(::pthread_self(), "read");
  install_on_this_thread();
  for (std::unique_lock lock(mutex_);;) {
    while ((awake_ <= awake_max_ || is_stopping_) && (!short_.empty() || startable_long() > 0))
      run_task(lock);
    if (is_stopping_) return;
    --awake_;
    has_wakeup_.wait(lock, [this] { return wakeups_ > 0 || is_stopping_; });
    if (wakeups_ > 0) --wakeups_;
  }
}

void ReadWorkers::run_task(std::unique_lock<std::mutex>& lock) {
  // One long task always runs, or a stream of short ones would keep all of them waiting.
  const bool is_long = startable_long() > 0 && (short_.empty() || running_long_ == 0);
  std::deque<Task>& queue = is_long ? long_ : short_;
  Task task = std::move(queue.front());
  queue.pop_front();
  ++running_;
  running_long_ += is_long ? 1 : 0;
  wake_threads(lock);  // The limit may have risen.
  const long sleeps = sleeps_of_thread();
  std::exchange(task, nullptr)();
  const bool has_slept = sleeps_of_thread() != sleeps;
  lock.lock();
  --running_;
  running_long_ -= is_long ? 1 : 0;
  awake_max_ =
      std::clamp(has_slept ? awake_max_ + kThreadsPerSleepingTask : awake_max_ - 1, busy_max_, kThreadsMax);
}

}  // namespace rallypoint::server
