// ReadWorkers: the threads that read rows from the engine and copy large answers, so that the node loop waits
// for neither. They start when they are first needed.
//
// While rows come from the page cache, more threads than cores would only cost context switches. While they
// come from the disk, the rate depends on the number of reads in flight. So the limit of running threads
// rises when tasks sleep, and falls when they do not. A task with many rows gets helpers once a read has
// slept.
//
// Short tasks go first, and long ones never take the last thread, so a get does not wait behind lists.
// The callers bound the queues. Thread safe.
#pragma once

#include <condition_variable>
#include <deque>
#include <functional>
#include <memory>
#include <mutex>
#include <thread>
#include <vector>

#include "storage/engine/parallel_reads.h"

namespace rallypoint::server {

class ReadWorkers final : private storage::ParallelReads {
 public:
  /// With these, a disk that takes 1 ms delivers 32,000 rows a second.
  static constexpr size_t kThreadsMax = 32;

  /// So many threads run while no task sleeps. `busy_max` is from 2 to kThreadsMax.
  explicit ReadWorkers(size_t busy_max) : busy_max_(busy_max), awake_max_(busy_max) {}
  ~ReadWorkers() { stop(); }
  ReadWorkers(const ReadWorkers&) = delete;
  ReadWorkers& operator=(const ReadWorkers&) = delete;

  void post(std::function<void()> task, bool is_long);
  /// Finishes the tasks. Nothing may be posted meanwhile or later.
  void stop();

 private:
  using Task = std::function<void()>;
  struct SharedReads;

  void spread(size_t count, const Read& read) override;
  void help(const std::shared_ptr<SharedReads>& reads);
  /// Wakes or starts threads for the tasks that may run now, and unlocks.
  void wake_threads(std::unique_lock<std::mutex>& lock);
  [[nodiscard]] size_t startable_long() const;
  void work();
  void run_task(std::unique_lock<std::mutex>& lock);

  const size_t busy_max_;
  std::mutex mutex_;
  std::condition_variable has_wakeup_;
  std::deque<Task> short_, long_;
  size_t awake_max_;    ///< from busy_max_ to kThreadsMax
  size_t awake_ = 0;    ///< the threads that run a task or will look for one
  size_t wakeups_ = 0;  ///< those of them that have not left their wait yet
  size_t running_ = 0, running_long_ = 0;
  bool is_stopping_ = false;
  std::vector<std::thread> threads_;
};

}  // namespace rallypoint::server
