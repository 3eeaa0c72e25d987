#include "server/threads/read_workers.h"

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

}  // namespace
}  // namespace rallypoint::server
