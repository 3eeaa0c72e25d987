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
#include "storage/engine/rocks_open.h"
#include "storage/engine/rocks_reclaimer.h"
#include "storage/engine/rocks_tuning.h"

namespace rallypoint::storage {
namespace {

using Clock = std::chrono::steady_clock;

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

void write_table(rocksdb::DB& db, bool waits = true) {
  rocksdb::FlushOptions despite_stall;
  despite_stall.wait = waits;
  despite_stall.allow_write_stall = true;
  // RocksDB would move a table of one row without needing room.
  EXPECT_TRUE(db.Put({}, "a", "value").ok() && db.Put({}, "b", "value").ok());
  EXPECT_TRUE(db.Flush(despite_stall).ok());
}

bool is_delayed(rocksdb::DB& db) {
  uint64_t rate = 0;
  return db.GetIntProperty(rocksdb::DB::Properties::kActualDelayedWriteRate, &rate) && rate != 0;
}

void wait_for_pause(rocksdb::DB& db, bool is_paused) {
  const auto deadline = Clock::now() + std::chrono::seconds(30);
  while (db.GetOptions().disable_auto_compactions != is_paused && Clock::now() < deadline)
    std::this_thread::sleep_for(std::chrono::milliseconds(5));
}

/// They are many, because RocksDB wakes those that wait in any order.
class LargeWrites {
 public:
  explicit LargeWrites(rocksdb::DB& db) : db_(db) {
    const auto write = [&db] { return db.Put({}, "large", std::string(2 << 20, 'x')).ok(); };
    for (auto& written : writes_) written = std::async(std::launch::async, write);
  }

  void expect_end() {
    const auto deadline = Clock::now() + std::chrono::seconds(45);
    for (auto& written : writes_) EXPECT_EQ(written.wait_until(deadline), std::future_status::ready);
    db_.SetOptions({{"disable_auto_compactions", "true"}})
        .PermitUncheckedError();  // This ends a failed test.
    for (auto& written : writes_) EXPECT_TRUE(written.get());
  }

 private:
  rocksdb::DB& db_;
  std::array<std::future<bool>, 16> writes_;
};

/// Holds one flush after it has read the options.
struct HeldFlush final : rocksdb::EventListener {
  void OnFlushBegin(rocksdb::DB* /*db*/, const rocksdb::FlushJobInfo& /*flush*/) override {
    if (!must_hold.exchange(false)) return;
    held.set_value();
    released.get_future().wait();
  }

  std::atomic<bool> must_hold = false;
  std::promise<void> held, released;
};

class WriteStall : public testing::Test {
 protected:
  static constexpr int kTablesThatStopFlushes = 39, kManyTables = 62;

  WriteStall() {
    RALLY_CHECK(mkdtemp(directory_.data()) != nullptr);
    RocksOptions options;
    options.measure_disk = [this] {
      if (is_reclaimer_thread() && must_hold_reclaimer_.exchange(false)) {
        reclaimer_held_.set_value();
        reclaimer_released_.get_future().wait();
      }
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

  /// Returns a database with so many tables that it delays writes.
  static std::unique_ptr<rocksdb::DB> open_with_slowest_writes(const std::string& directory,
                                                               RocksFileGuard& guard,
                                                               const std::shared_ptr<HeldFlush>& flush) {
    rocksdb::Options options = make_options(directory, {}, guard);
    options.delayed_write_rate = 16 << 10;  // At this lowest rate, each large value takes two minutes.
    options.write_buffer_size = 64 << 20;   // The large writes need no further flush.
    options.max_write_buffer_number = 2;
    options.listeners.push_back(flush);
    std::unique_ptr<rocksdb::DB> db;
    RALLY_CHECK(open_rocks(options, directory, RocksAccess::kWrite, db).ok());
    for (int table = 0; table <= kTablesThatStopFlushes; ++table) write_table(*db);
    return db;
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
  std::atomic<bool> must_hold_reclaimer_ = false;
  std::promise<void> reclaimer_held_, reclaimer_released_;
  std::unique_ptr<RocksEngine> engine_;
  int rows_ = 0;
};

TEST_F(WriteStall, WritesGoOn) {
  expect_end_without_compactions([&] {
    write_tables(kManyTables);
    // RocksDB has now slowed the writes down to 16 KB/s, at which this value would take four minutes.
    WriteBatch batch;
    batch.put("large", std::string(4 << 20, 'x'));
    EXPECT_EQ(engine_->write(batch), Status::ok());
    write_row();
  });
}

TEST_F(WriteStall, WritesGoOnIfCompactionsResumeWithoutRoomWhileAWriteWaits) {
  is_disk_full_ = true;
  write_tables(kManyTables);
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

// The reclaimer may itself wait behind a write.
TEST_F(WriteStall, WritesGoOnIfCompactionsHaveNoRoomAndAreNotPaused) {
  must_hold_reclaimer_ = true;
  reclaimer_held_.get_future().wait();
  is_disk_full_ = true;
  const auto written = std::async(std::launch::async, [&] { write_tables(kManyTables); });
  EXPECT_EQ(written.wait_for(std::chrono::minutes(1)), std::future_status::ready);
  is_disk_full_ = false;
  reclaimer_released_.set_value();
}

TEST_F(WriteStall, AFlushFromBeforeAPauseLeavesNoDelay) {
  const std::string directory = directory_ + "/own";
  RocksFileGuard guard(directory, [] { return DiskBudget{100 << 20, 0}; });
  rocksdb::Options options = make_options(directory, {}, guard);
  const auto flush = std::make_shared<HeldFlush>();
  options.listeners.push_back(flush);
  std::unique_ptr<rocksdb::DB> db;
  ASSERT_TRUE(open_rocks(options, directory, RocksAccess::kWrite, db).ok());
  for (int table = 0; table <= kTablesThatStopFlushes; ++table) write_table(*db);
  ASSERT_TRUE(is_delayed(*db));

  flush->must_hold = true;
  const auto flushed = std::async(std::launch::async, [&] { write_table(*db); });
  flush->held.get_future().wait();
  const RocksFlushTimer timer;
  RocksCompression compression(*db, /*is_on=*/false);
  const RocksReclaimer reclaimer(*db, guard, compression, timer);
  while (is_delayed(*db)) std::this_thread::sleep_for(std::chrono::milliseconds(5));
  flush->released.set_value();
  flushed.wait();
  for (; is_delayed(*db); std::this_thread::sleep_for(std::chrono::milliseconds(5)))
    ASSERT_TRUE(db->GetOptions().disable_auto_compactions) << "The delay has lasted for the whole pause.";
}

TEST_F(WriteStall, WritesGoOnIfTheEndOfAPauseWaitsBehindADelayedWrite) {
  const std::string directory = directory_ + "/own";
  RocksFileGuard guard(directory,
                       [] { return is_reclaimer_thread() ? DiskBudget() : DiskBudget{100 << 20, 0}; });
  const auto flush = std::make_shared<HeldFlush>();
  const auto db = open_with_slowest_writes(directory, guard, flush);
  const RocksFlushTimer timer;
  RocksCompression compression(*db, /*is_on=*/false);
  const RocksReclaimer reclaimer(*db, guard, compression, timer);
  while (is_delayed(*db)) std::this_thread::sleep_for(std::chrono::milliseconds(5));

  // Two memtables that wait for their flushes keep these writes in RocksDB's queue until the pause has ended.
  std::promise<void> resumed, ended;
  hold_flushes_until(resumed.get_future().share());
  for (int table = 0; table < 2; ++table) write_table(*db, /*waits=*/false);
  LargeWrites writes(*db);
  wait_for_pause(*db, false);
  // The next pause is queued too. This flush begins before it, so its end delays the writes again.
  flush->must_hold = true;
  resumed.set_value();
  flush->held.get_future().wait();
  hold_flushes_until(ended.get_future().share());
  wait_for_pause(*db, true);
  flush->released.set_value();
  writes.expect_end();
  ended.set_value();
}

TEST_F(WriteStall, WritesGoOnIfAPauseWaitsBehindADelayedWrite) {
  const std::string directory = directory_ + "/own";
  RocksFileGuard guard(directory, [] { return DiskBudget{100 << 20, 0}; });
  const auto flush = std::make_shared<HeldFlush>();
  const auto db = open_with_slowest_writes(directory, guard, flush);

  // Two memtables that wait for their flushes keep these writes in RocksDB's queue, and the pause behind
  // them.
  flush->must_hold = true;
  write_table(*db, /*waits=*/false);
  flush->held.get_future().wait();
  std::promise<void> resumed;
  hold_flushes_until(resumed.get_future().share());
  write_table(*db, /*waits=*/false);
  LargeWrites writes(*db);
  const RocksFlushTimer timer;
  RocksCompression compression(*db, /*is_on=*/false);
  const RocksReclaimer reclaimer(*db, guard, compression, timer);
  wait_for_pause(*db, true);
  // The first flush began before the pause, so its end delays the writes.
  flush->released.set_value();
  writes.expect_end();
  resumed.set_value();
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
