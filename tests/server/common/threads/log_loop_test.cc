// server/common/threads/log_loop.h: many writes become one sync, in order; after an error nothing is told durable.
#include "server/common/threads/log_loop.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <condition_variable>
#include <mutex>
#include <thread>

#include "storage/fs/memory_file_system.h"
#include "tests/storage/wal/wal_support.h"

namespace rallypoint::server {
namespace {

using storage::entries_write;
using storage::hard_state_write;
using storage::MemoryFileSystem;
using testing::HasSubstr;

constexpr auto kPatience = std::chrono::seconds(30);

/// A thread-safe file system that can hold one kind of operation.
class GatedFileSystem final : public storage::FileSystem {
 public:
  enum class Gate { kSyncOfRecords, kSyncOfZeros, kRemoval };

  class Gated final : public storage::File {
   public:
    Gated(std::unique_ptr<storage::File> file, GatedFileSystem& owner) : file_(std::move(file)), owner_(owner) {}
    Status write_at(uint64_t offset, std::string_view data) override { return owner_.lock(), file_->write_at(offset, data); }
    Status write_at(uint64_t offset, const std::vector<std::string_view>& pieces) override {
      appended_ = true;
      return owner_.lock(), file_->write_at(offset, pieces);
    }
    Result<std::string> read_at(uint64_t offset, size_t count) const override { return owner_.lock(), file_->read_at(offset, count); }
    Status sync() override {
      owner_.pass(std::exchange(appended_, false) ? Gate::kSyncOfRecords : Gate::kSyncOfZeros);
      return owner_.lock(), file_->sync();
    }
    Status truncate(uint64_t size) override { return owner_.lock(), file_->truncate(size); }
    Result<uint64_t> size() const override { return owner_.lock(), file_->size(); }

   private:
    std::unique_ptr<storage::File> file_;
    GatedFileSystem& owner_;
    bool appended_ = false;
  };

  Result<std::unique_ptr<storage::File>> open(const std::string& path, Mode mode) override {
    const auto locked = lock();
    auto file = memory.open(path, mode);
    if (!file.is_ok()) return file.status();
    return std::unique_ptr<storage::File>(std::make_unique<Gated>(std::move(*file), *this));
  }
  Status create_directories(const std::string& path) override { return lock(), memory.create_directories(path); }
  Result<std::vector<std::string>> list(const std::string& directory) override { return lock(), memory.list(directory); }
  Result<bool> exists(const std::string& path) override { return lock(), memory.exists(path); }
  Status rename(const std::string& from, const std::string& to) override { return lock(), memory.rename(from, to); }
  Status remove(const std::string& path) override { return pass(Gate::kRemoval), lock(), memory.remove(path); }
  Status remove_all(const std::string& path) override { return lock(), memory.remove_all(path); }
  Status sync_directory(const std::string& path) override { return lock(), memory.sync_directory(path); }
  Result<uint64_t> size_of_all(const std::string& path) override { return lock(), memory.size_of_all(path); }
  Result<Space> space(const std::string& path) override { return lock(), memory.space(path); }

  /// Guards `memory` while the threads run.
  std::unique_lock<std::mutex> lock() { return std::unique_lock(mutex_); }
  void hold(Gate gate = Gate::kSyncOfRecords) {
    std::lock_guard lock(mutex_);
    held_ = gate;
  }
  void release() {
    std::lock_guard lock(mutex_);
    held_.reset();
    changed_.notify_all();
  }
  /// False if nobody came to the gate.
  bool wait_until_held() {
    std::unique_lock lock(mutex_);
    return changed_.wait_for(lock, kPatience, [&] { return waiting_; });
  }

  MemoryFileSystem memory;

 private:
  void pass(Gate gate) {
    std::unique_lock lock(mutex_);
    if (held_ != gate) return;
    waiting_ = true;
    changed_.notify_all();
    changed_.wait(lock, [&] { return !held_; });
    waiting_ = false;
  }
  std::mutex mutex_;
  std::condition_variable changed_;
  std::optional<Gate> held_;
  bool waiting_ = false;
};

class LogLoopTest : public testing::Test {
 protected:
  explicit LogLoopTest(bool starts = true, storage::WalOptions options = {}) {
    EXPECT_TRUE(file_system.create_directories("/wal").is_ok());
    EXPECT_TRUE(file_system.create_directories("/state").is_ok());
    auto created = storage::Wal::create(file_system, "/wal", storage::kTestDirectory, options, {});
    EXPECT_TRUE(created.is_ok()) << created.status();
    loop = std::make_unique<LogLoop>(file_system, std::move(created->wal), "/state/snapshot",
                                     LogLoop::Callbacks{[this](raft::WriteNumber number) {
                                                          tell([&] { persisted.push_back(number.value()); });
                                                        },
                                                        [this](const raft::SnapshotMeta& meta) { tell([&] { received.push_back(meta.index); }); },
                                                        [this](const Status& status) { tell([&] { fatal = status; }); }},
                                     clock);
    if (starts) loop->start();
  }
  ~LogLoopTest() override { file_system.release(); }

  void submit(raft::Write write) {
    write.number = raft::WriteNumber(++last);
    std::vector<raft::Write> writes;
    writes.push_back(std::move(write));
    loop->submit(std::move(writes));
  }
  bool write_now(raft::Write write) {
    write.number = raft::WriteNumber(++last);
    std::vector<raft::Write> writes{std::move(write)};
    const bool written = loop->write_now(writes);
    if (!written) loop->submit(std::move(writes));
    return written;
  }
  bool wait(const std::function<bool()>& condition) {
    std::unique_lock lock(mutex);
    return changed.wait_for(lock, kPatience, condition);
  }
  bool wait_persisted(uint64_t number) {
    return wait([&] { return !persisted.empty() && persisted.back() >= number; });
  }
  std::vector<uint64_t> told() {
    std::lock_guard lock(mutex);
    return persisted;
  }
  template <class Function>
  void tell(Function function) {
    std::lock_guard lock(mutex);
    function();
    changed.notify_all();
  }
  /// What the disk holds after the process has ended.
  size_t entries_on_disk() {
    loop->stop();
    loop.reset();
    file_system.memory.crash(1);
    auto opened = storage::Wal::open(file_system, "/wal", storage::kTestDirectory);
    EXPECT_TRUE(opened.is_ok()) << opened.status();
    return opened.is_ok() ? opened->entries.size() : 0;
  }

  GatedFileSystem file_system;
  SystemClock clock;
  std::mutex mutex;
  std::condition_variable changed;
  std::vector<uint64_t> persisted;
  std::vector<Index> received;  ///< snapshots
  std::optional<Status> fatal;
  uint64_t last = 0;
  std::unique_ptr<LogLoop> loop;
};

TEST_F(LogLoopTest, AWriteIsToldOnceItIsDurable) {
  file_system.hold();
  submit(entries_write(1, 1, 3));
  ASSERT_TRUE(file_system.wait_until_held());
  EXPECT_TRUE(told().empty()) << "its sync is under way";
  file_system.release();
  ASSERT_TRUE(wait_persisted(1));
  EXPECT_EQ(entries_on_disk(), 3u);
}

TEST_F(LogLoopTest, WhatComesDuringASyncSharesTheNextOne) {
  file_system.hold();
  submit(entries_write(1, 1, 1));
  ASSERT_TRUE(file_system.wait_until_held());
  const uint64_t before = loop->stats().syncs.picture().count();
  for (uint64_t i = 2; i <= 100; ++i) submit(entries_write(1, i, 1));
  file_system.release();
  ASSERT_TRUE(wait_persisted(100));
  EXPECT_THAT(told(), testing::ElementsAre(1, 100)) << "the second word covers all the others";
  EXPECT_EQ(loop->stats().syncs.picture().count(), before + 2);
  EXPECT_EQ(entries_on_disk(), 100u);
}

TEST_F(LogLoopTest, StoppingFinishesWhatIsQueued) {
  for (uint64_t i = 1; i <= 50; ++i) submit(entries_write(1, i, 1));
  loop->stop();
  EXPECT_EQ(told().back(), 50u);
  EXPECT_EQ(entries_on_disk(), 50u);
}

TEST_F(LogLoopTest, AFailedSyncStopsTheNodeAndIsNotTriedAgain) {
  submit(entries_write(1, 1, 1));
  ASSERT_TRUE(wait_persisted(1));
  file_system.hold();
  submit(entries_write(1, 2, 1));
  ASSERT_TRUE(file_system.wait_until_held());
  submit(entries_write(1, 3, 1));  // waits behind the sync that will fail
  file_system.lock(), file_system.memory.fail_syncs(Status::unavailable("the disk gave up"));
  file_system.release();
  ASSERT_TRUE(wait([&] { return fatal.has_value(); }));
  EXPECT_THAT(fatal->message(), HasSubstr("the disk gave up"));
  loop->stop();
  file_system.memory.fail_syncs(Status::ok());
  EXPECT_THAT(told(), testing::ElementsAre(1)) << "nothing behind the failure is vouched for, whatever a later sync would say";
}

TEST_F(LogLoopTest, AFullDiskStopsTheNode) {
  file_system.hold();
  submit(entries_write(1, 1, 1));
  ASSERT_TRUE(file_system.wait_until_held());
  file_system.lock(), file_system.memory.set_capacity(file_system.memory.used_bytes());
  submit(entries_write(1, 2, 64, std::string(64 << 10, 'x')));
  file_system.release();
  ASSERT_TRUE(wait([&] { return fatal.has_value(); }));
  EXPECT_EQ(fatal->code(), Code::kResourceExhausted);
  EXPECT_THAT(told(), testing::ElementsAre(1));
}

class LogLoopByHand : public LogLoopTest {
 protected:
  LogLoopByHand() : LogLoopTest(false) {}
};

TEST_F(LogLoopByHand, AFullDiskIsNoReasonToStopWhileThereIsRoomInTheSegment) {
  file_system.memory.set_capacity(file_system.memory.used_bytes());
  const auto more = loop->tidy_up();
  ASSERT_TRUE(more.is_ok()) << more.status();
  EXPECT_FALSE(*more) << "the next segment waits until there is something to do again";
  submit(entries_write(1, 1, 1));
  EXPECT_TRUE(loop->run_ready());
  EXPECT_THAT(told(), testing::ElementsAre(1));
  file_system.memory.set_capacity(std::nullopt);
  EXPECT_TRUE(*loop->tidy_up()) << "space was freed";
}

TEST_F(LogLoopByHand, AWriteInTheCallersTimeIsDurableWhenItReturns) {
  EXPECT_TRUE(write_now(entries_write(1, 1, 3)));
  EXPECT_TRUE(told().empty()) << "the caller knows";
  EXPECT_EQ(entries_on_disk(), 3u);
}

TEST_F(LogLoopByHand, NoWriteOvertakesAnother) {
  submit(entries_write(1, 1, 1));
  EXPECT_FALSE(write_now(entries_write(1, 2, 1)));
  EXPECT_TRUE(loop->run_ready());
  EXPECT_THAT(told(), testing::ElementsAre(2));
  EXPECT_TRUE(write_now(entries_write(1, 3, 1))) << "nothing is before it any more";
  EXPECT_EQ(entries_on_disk(), 3u);
}

TEST_F(LogLoopByHand, WhatTakesLongIsLeftToTheThread) {
  EXPECT_FALSE(write_now(entries_write(1, 1, 8, std::string(64 << 10, 'x')))) << "large";
  EXPECT_TRUE(loop->run_ready());
  raft::Write cut;
  cut.compact_to = raft::SnapshotMeta{Term(1), Index(4), {}};
  EXPECT_FALSE(write_now(std::move(cut))) << "files are removed";
  EXPECT_TRUE(loop->run_ready());
}

/// With the thread's house-keeping between them, and its turns when it was faster.
TEST_F(LogLoopTest, WritesOfBothKindsStayInOrder) {
  size_t now = 0;
  for (uint64_t i = 1; i <= 3000; ++i) {
    const bool written = write_now(entries_write(1, i, 1, std::string(20'000, 'x')));
    now += written ? 1 : 0;
    if (!written) {
      ASSERT_TRUE(wait_persisted(i));
    }
    if (i % 1000 == 0) std::this_thread::sleep_for(std::chrono::milliseconds(30));
  }
  EXPECT_GT(now, 0u);  // How many depends on the load: after a slow write, the thread writes for a while.
  EXPECT_FALSE(fatal.has_value()) << *fatal;
  EXPECT_EQ(entries_on_disk(), 3000u);
}

class LogFilesTest : public LogLoopTest {
 protected:
  LogFilesTest() : LogLoopTest(false, storage::small_segments()) {}
  bool has_segment(uint64_t number) { return file_system.exists(storage::segment_path("/wal", number)).value(); }
};

TEST_F(LogFilesTest, WritesGoOnWhileTheNextFileIsMade) {
  file_system.hold(GatedFileSystem::Gate::kSyncOfZeros);
  loop->start();
  ASSERT_TRUE(file_system.wait_until_held());
  submit(entries_write(1, 1, 1));
  EXPECT_TRUE(wait_persisted(1));
}

TEST_F(LogFilesTest, WritesFillNewFilesWhileAnOldOneIsRemoved) {
  file_system.hold(GatedFileSystem::Gate::kRemoval);
  loop->start();
  submit(entries_write(1, 1, 40, std::string(400, 'x')));
  submit({.compact_to = storage::start_meta(1, 40)});
  ASSERT_TRUE(file_system.wait_until_held());
  submit(entries_write(1, 41, 30, std::string(400, 'x')));
  EXPECT_TRUE(wait_persisted(3));
  file_system.release();
  EXPECT_EQ(entries_on_disk(), 30u);
  EXPECT_FALSE(has_segment(3)) << "a stop finishes the removals";
}

TEST_F(LogFilesTest, AFailedSyncOfTheNextFileStopsTheNode) {
  file_system.memory.fail_syncs(Status::data_loss("the disk gave up"));
  loop->start();
  ASSERT_TRUE(wait([&] { return fatal.has_value(); }));
  EXPECT_THAT(fatal->message(), HasSubstr("the disk gave up"));
}

TEST_F(LogLoopTest, BytesAndSyncsAreCounted) {
  submit(hard_state_write(1, 2, 0));
  submit(entries_write(1, 1, 2, "12345678"));  // the index is added to each payload
  ASSERT_TRUE(wait_persisted(2));
  EXPECT_EQ(loop->stats().bytes, 18u);
  EXPECT_GE(loop->stats().syncs.picture().count(), 1u);
}

}  // namespace
}  // namespace rallypoint::server
