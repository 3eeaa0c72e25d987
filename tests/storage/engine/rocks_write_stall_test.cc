// A test cannot time the race in RocksDB. A pool without threads has its effect: no compaction starts.
#include <gtest/gtest.h>
#include <pthread.h>
#include <rocksdb/env.h>

#include <array>
#include <atomic>
#include <chrono>
#include <filesystem>
#include <functional>
#include <future>
#include <thread>

#include "raft/base/check.h"
#include "storage/engine/rocks_engine.h"

namespace rallypoint::storage {
namespace {

bool is_reclaimer_thread() {
  std::array<char, 16> name{};
  pthread_getname_np(pthread_self(), name.data(), name.size());
  return std::string_view(name.data()) == "rocksdb:reclaim";
}

/// Occupies the threads that flush until `end` is ready.
void hold_flushes_until(const std::shared_future<void>& end) {
  using End = std::shared_future<void>;
  rocksdb::Env& pools = *rocksdb::Env::Default();
  const auto wait = [](void* copy) { std::unique_ptr<End>(static_cast<End*>(copy))->wait(); };
  for (int thread = 0; thread < pools.GetBackgroundThreads(rocksdb::Env::HIGH); ++thread)
    pools.Schedule(wait, std::make_unique<End>(end).release(), rocksdb::Env::HIGH);
}

class WriteStall : public testing::Test {
 protected:
  static constexpr int kTablesThatStopFlushes = 39, kTablesThatStopWrites = 60;

  WriteStall() {
    RALLY_CHECK(mkdtemp(directory_.data()) != nullptr);
    RocksOptions options;
    options.measure_disk = [this] {
      // If the reclaimer saw the full disk, its pauses would take a minute.
      return is_disk_full_ && !is_reclaimer_thread() ? DiskBudget{100 << 20, 0} : DiskBudget();
    };
    engine_ = std::move(RocksEngine::open(directory_, options)).value();
  }
  ~WriteStall() override {
    engine_.reset();
    std::filesystem::remove_all(directory_);
  }

  void write_row() {
    const std::string number = std::to_string(++rows_);
    WriteBatch batch;
    batch.put(number, "kept");
    batch.put("last", number);
    RALLY_CHECK(engine_->write(batch).is_ok());
  }

  void write_tables(int count) {
    for (int table = 0; table < count; ++table) {
      write_row();
      while (engine_->get_persisted("last").value() != std::to_string(rows_)) {
        RALLY_CHECK(engine_->start_flush().is_ok());
        std::this_thread::sleep_for(std::chrono::milliseconds(5));
      }
    }
  }

  void expect_end_without_compactions(const std::function<void()>& work) {
    rocksdb::Env& pools = *rocksdb::Env::Default();
    const int threads = pools.GetBackgroundThreads(rocksdb::Env::LOW);
    pools.SetBackgroundThreads(0, rocksdb::Env::LOW);
    const auto done = std::async(std::launch::async, work);
    EXPECT_EQ(done.wait_for(std::chrono::minutes(2)), std::future_status::ready);
    pools.SetBackgroundThreads(threads, rocksdb::Env::LOW);
    done.wait();
    for (int row = 1; row <= rows_; ++row) EXPECT_EQ(engine_->get(std::to_string(row)).value(), "kept");
    EXPECT_EQ(engine_->get("last").value(), std::to_string(rows_));
  }

  std::string directory_ = std::filesystem::temp_directory_path() / "rallypoint-stall-XXXXXX";
  std::atomic<bool> is_disk_full_ = false;
  std::unique_ptr<RocksEngine> engine_;
  int rows_ = 0;
};

TEST_F(WriteStall, WritesGoOn) {
  expect_end_without_compactions([&] { write_tables(kTablesThatStopWrites + 2); });
}

TEST_F(WriteStall, WritesGoOnIfNoCompactionHasRoom) {
  is_disk_full_ = true;
  expect_end_without_compactions([&] { write_tables(kTablesThatStopWrites + 2); });
}

TEST_F(WriteStall, WritesGoOnIfCompactionsResumeWithoutRoomWhileAWriteWaits) {
  is_disk_full_ = true;
  write_tables(kTablesThatStopWrites + 2);
  std::promise<void> resumed;
  hold_flushes_until(resumed.get_future().share());
  const auto written = std::async(std::launch::async, [&] {
    for (int memtable = 0; memtable < 10; ++memtable) {
      write_row();
      EXPECT_EQ(engine_->start_flush(), Status::ok());
    }
  });
  // The pause of the compactions ends meanwhile.
  EXPECT_EQ(written.wait_for(std::chrono::seconds(11)), std::future_status::timeout);
  resumed.set_value();
  EXPECT_EQ(written.wait_for(std::chrono::minutes(1)), std::future_status::ready);
  is_disk_full_ = false;
}

// A checkpoint cannot be tested like this: RocksDB would leave it to the job in the pool to wake it.
TEST_F(WriteStall, AFlushEnds) {
  expect_end_without_compactions([&] {
    write_tables(kTablesThatStopFlushes);
    write_row();
    EXPECT_EQ(engine_->flush(), Status::ok());
  });
}

TEST_F(WriteStall, ADefragmentationCanBeCancelled) {
  expect_end_without_compactions([&] {
    write_tables(kTablesThatStopFlushes);
    write_row();
    int questions = 0;
    EXPECT_EQ(engine_->defragment([&] { return ++questions > 20; }).code(), Code::kCancelled);
  });
}

}  // namespace
}  // namespace rallypoint::storage
