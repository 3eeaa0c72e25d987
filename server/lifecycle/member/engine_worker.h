// EngineWorker: the thread for work on the whole engine, which can take minutes: the check of all stored
// data, and defragmentation. It is not the snapshotter's thread, because followers and backups must not wait
// for this work.
//
// Node owns it. The node loop gives it jobs, which run in order. A new job cancels the earlier ones: a check
// holds a view, which would keep a defragmentation from freeing space.
#pragma once

#include <atomic>
#include <condition_variable>
#include <cstdint>
#include <functional>
#include <memory>
#include <mutex>
#include <thread>

#include "server/common/threads/mailbox.h"
#include "server/node/node_events.h"

namespace rallypoint::server {

class EngineWorker {
 public:
  /// A check of 2 GiB takes four to nine minutes at this rate, and leaves the disk to the log.
  static constexpr uint64_t kCheckBytesPerSecond = 8 << 20;
  /// An urgent check reads this many times as fast.
  static constexpr uint64_t kUrgentSpeed = 16;

  /// `report` is called on the worker's thread, once for each check and each defragmentation.
  explicit EngineWorker(std::function<void(NodeEvent)> report,
                        uint64_t check_bytes_per_second = kCheckBytesPerSecond);
  /// Cancels all jobs and waits for the thread.
  ~EngineWorker();
  EngineWorker(const EngineWorker&) = delete;
  EngineWorker& operator=(const EngineWorker&) = delete;

  /// Reads all rows, compares them with the stored tally, and verifies the files. Reports StateChecked.
  void check(std::shared_ptr<storage::Engine> engine, bool is_urgent = false);
  /// Reports Defragmented.
  void defragment(std::shared_ptr<storage::Engine> engine);
  /// Calls `then` on the worker's thread when no earlier job uses its engine any more.
  void release_engine(std::function<void()> then);

 private:
  using Job = std::function<void(uint64_t number)>;
  void post(Job job);
  void run();
  [[nodiscard]] bool is_cancelled(uint64_t job) const { return job != newest_job_; }
  /// Sleeps as long as reading `bytes` may take. Returns false if the job is cancelled.
  bool pace(uint64_t job, uint64_t bytes, bool is_urgent);

  const std::function<void(NodeEvent)> report_;
  const uint64_t check_bytes_per_second_;
  Mailbox<std::function<void()>> jobs_;
  std::mutex mutex_;  ///< held while newest_job_ changes, so that pace() misses no change
  std::condition_variable job_posted_;
  std::atomic<uint64_t> newest_job_{0};
  // Only the thread uses these two.
  uint64_t unpaced_bytes_ = 0;
  bool is_stopping_ = false;
  std::thread thread_;
};

}  // namespace rallypoint::server
