#include "server/common/threads/read_workers.h"

#include <gtest/gtest.h>

#include <atomic>
#include <future>

namespace rallypoint::server {
namespace {

TEST(ReadWorkers, AShortTaskRunsWhileLongOnesWaitForTheDisk) {
  std::promise<void> short_task;
  const std::shared_future<void> has_run = short_task.get_future();
  std::atomic<int> overtaken = 0;
  ReadWorkers workers(3);
  const auto long_task = [&, has_run] {
    if (has_run.wait_for(std::chrono::seconds(60)) == std::future_status::ready) ++overtaken;
  };
  for (int i = 0; i < 5; ++i) workers.post(long_task, /*is_long=*/true);
  workers.post([&] { short_task.set_value(); }, /*is_long=*/false);
  workers.stop();
  EXPECT_EQ(overtaken, 5);
}

/// A disk whose reads take 1 ms each, until enough of them have been in flight at once.
struct SlowDisk {
  static constexpr int kReads = 2000, kInFlight = 16;
  void read() {
    if (++in_flight >= kInFlight) was_parallel = true;
    if (!was_parallel) std::this_thread::sleep_for(std::chrono::milliseconds(1));
    --in_flight;
    if (++done == kReads) all_done.set_value();
  }
  std::atomic<int> in_flight = 0, done = 0;
  std::atomic<bool> was_parallel = false;
  std::promise<void> all_done;
};

TEST(ReadWorkers, TasksThatWaitForTheDiskGetMoreThreads) {
  SlowDisk disk;
  ReadWorkers workers(2);
  for (int i = 0; i < SlowDisk::kReads; ++i) workers.post([&] { disk.read(); }, /*is_long=*/false);
  disk.all_done.get_future().wait();
  EXPECT_TRUE(disk.was_parallel);
}

TEST(ReadWorkers, TheReadsOfOneTaskRunInParallelAndEachOnce) {
  SlowDisk disk;
  std::vector<int> calls(SlowDisk::kReads);
  std::promise<std::vector<int>> result;
  ReadWorkers workers(2);
  const auto read = [&](size_t number) {
    disk.read();
    ++calls[number];
  };
  const auto task = [&] {
    storage::ParallelReads::run(calls.size(), read);
    result.set_value(calls);
  };
  workers.post(task, /*is_long=*/true);
  EXPECT_EQ(result.get_future().get(), std::vector<int>(SlowDisk::kReads, 1));
  EXPECT_TRUE(disk.was_parallel);
}

}  // namespace
}  // namespace rallypoint::server
