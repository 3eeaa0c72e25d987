// Scheduled backups on a simulated disk and in simulated time.
#include "server/lifecycle/backups/backup_schedule.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <openssl/sha.h>

#include <algorithm>
#include <memory>

#include "server/lifecycle/recovery/restore_check.h"
#include "storage/backup/backup.h"
#include "storage/fs/memory_file_system.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::server {
namespace {

constexpr Duration kBackupHour = Duration::seconds(3600);
constexpr uint64_t kBackedUpCluster = 0xc1;

class SettableClock final : public Clock {
 public:
  [[nodiscard]] Instant monotonic() const override { return now; }
  [[nodiscard]] int64_t wall_unix_ns() const override { return (now.us + wall_offset.us) * 1000; }
  Instant now = Instant() + kBackupHour;
  Duration wall_offset = Duration::seconds(1'700'000'000 - 3600);  ///< It begins on 2023-11-14 at 22:13:20.
};

/// No part of the state reads the default row.
std::string bytes_of_a_backup(const std::string& row = "z") {
  storage::MemoryFileSystem fs;
  storage::MemoryEngine engine;
  storage::WriteBatch batch;
  batch.put("0meta", "\x08\x01");  // cluster version 1
  batch.put(row, std::string(100'000, '\xff'));
  EXPECT_TRUE(engine.write(batch).is_ok());
  const auto path = storage::write_backup(fs, "/dump", {Term(1), Index(1), {}}, *engine.snapshot());
  std::string bytes = *(*fs.open(*path, storage::FileSystem::Mode::kRead))->read_at(0, 1 << 20);
  bytes.resize((bytes.size() + 511) / 512 * 512);
  std::string digest(SHA256_DIGEST_LENGTH, '\0');
  SHA256(reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size(),
         reinterpret_cast<unsigned char*>(digest.data()));
  return bytes + digest;
}

class ScheduledBackups : public testing::Test {
 protected:
  struct Saver {
    Saver(ScheduledBackups& test, uint64_t cluster, size_t place, const std::string& path, uint64_t keep)
        : turn({place, test.members_}),
          directory(test.fs_, path, cluster, check_restorable, [this] { return ++steps < 0; }),
          schedule(
              {cluster, place + 1, kBackupHour, keep}, directory, test.clock_,
              [this, &test](const auto& write) {
                ++attempts;
                return write(test.content_);
              },
              [this](std::optional<Instant> time) { newest = time; }) {}
    std::optional<BackupSchedule::Turn> turn;
    BackupDirectory directory;
    BackupSchedule schedule;
    Instant next;
    int attempts = 0;
    int steps = 0;  ///< of writing and reading files
    std::optional<Instant> newest;
  };

  Saver& start(size_t place = 0, const std::string& path = "/b", uint64_t cluster = kBackedUpCluster,
               uint64_t keep = 3) {
    return *savers_.emplace_back(std::make_unique<Saver>(*this, cluster, place, path, keep));
  }
  void pass_minutes(int64_t minutes, Duration step = Duration::seconds(5)) {
    for (const Instant end = clock_.now + Duration::seconds(60 * minutes); clock_.now < end;
         clock_.now = clock_.now + step)
      for (const auto& saver : savers_)
        if (saver->next <= clock_.now) saver->next = saver->schedule.run(saver->turn);
  }
  std::vector<BackupName> names(const std::string& path = "/b", uint64_t cluster = kBackedUpCluster) {
    return *BackupDirectory(fs_, path, cluster, nullptr, nullptr).list();
  }
  /// Of the files that are complete and good, the newest first.
  std::vector<uint64_t> numbers(const std::string& path = "/b", uint64_t cluster = kBackedUpCluster) {
    std::vector<uint64_t> good;
    for (const BackupName& name : names(path, cluster))
      if (name.writer == 0 && storage::verify_backup(fs_, path + "/" + name.text()).is_ok())
        good.push_back(name.number);
    return good;
  }
  void put(const std::string& name, std::string_view bytes, uint64_t offset = 0) {
    ASSERT_TRUE(fs_.create_directories("/b").is_ok());
    const auto file = fs_.open("/b/" + name, storage::FileSystem::Mode::kCreateOrOpen);
    ASSERT_TRUE((*file)->write_at(offset, bytes).is_ok());
  }

  storage::MemoryFileSystem fs_;
  SettableClock clock_;
  std::string content_ = bytes_of_a_backup();
  size_t members_ = 1;
  std::vector<std::unique_ptr<Saver>> savers_;
};

using Numbers = std::vector<uint64_t>;

TEST_F(ScheduledBackups, AStateThatCannotBeDecodedPushesNoBackupOut) {
  const Saver& saver = start();
  pass_minutes(150);
  const auto newest = saver.newest;
  content_ = bytes_of_a_backup("rrtrain");  // The row of a run is garbage, and all checksums are right.
  pass_minutes(300);
  EXPECT_GT(saver.attempts, 6);
  EXPECT_EQ(numbers(), (Numbers{3, 2, 1}));
  EXPECT_EQ(names().size(), 3U);
  EXPECT_EQ(saver.newest, newest);
}

TEST_F(ScheduledBackups, SavesOncePerIntervalAndKeepsTheNewest) {
  const Saver& saver = start();
  pass_minutes(1);
  EXPECT_THAT(*fs_.list("/b"), testing::ElementsAre("backup-20231114T221320Z-c1-1.db"));
  pass_minutes(4 * 60 + 29);
  EXPECT_EQ(numbers(), (Numbers{5, 4, 3}));
  EXPECT_EQ(clock_.now - *saver.newest, Duration::seconds(1800));
}

TEST_F(ScheduledBackups, RestartsCauseNoExtraBackupsAndNoGap) {
  for (int restart = 0; restart < 9; ++restart) {
    savers_.clear();
    start();
    pass_minutes(10);
  }
  EXPECT_EQ(numbers(), (Numbers{2, 1}));
  EXPECT_EQ(clock_.now - *savers_[0]->newest, Duration::seconds(1800));
}

TEST_F(ScheduledBackups, AJumpingWallClockChangesOnlyTheDates) {
  const Saver& saver = start();
  pass_minutes(30);
  for (const int64_t days : {3000, -6000, 3000}) {
    clock_.wall_offset.us += Duration::seconds(days * 86'400).us;
    pass_minutes(60);
    EXPECT_EQ(clock_.now - *saver.newest, Duration::seconds(1800));
  }
  EXPECT_EQ(numbers(), (Numbers{4, 3, 2}));
}

TEST_F(ScheduledBackups, AFileFromTheFutureDoesNotDelayTheNext) {
  put(BackupName{7, 4'000'000'000, kBackedUpCluster}.text(), content_);
  start();
  pass_minutes(3 * 60);
  EXPECT_EQ(numbers(), (Numbers{10, 9, 8}));
}

TEST_F(ScheduledBackups, ABadBackupGetsNoNameAndRemovesNothing) {
  const Saver& saver = start();
  pass_minutes(150);
  content_[5000] ^= 1;
  pass_minutes(300);
  EXPECT_EQ(numbers(), (Numbers{3, 2, 1}));
  EXPECT_EQ(names().size(), 3U);
  EXPECT_EQ(clock_.now - *saver.newest, Duration::seconds(330 * 60));
  EXPECT_LT(saver.attempts, 50);
  content_[5000] ^= 1;
  pass_minutes(11);
  EXPECT_EQ(numbers(), (Numbers{4, 3, 2}));
}

TEST_F(ScheduledBackups, ADamagedFileIsReplacedAndTakesNoGoodOnesPlace) {
  start();
  pass_minutes(150);
  put(names()[0].text(), "longer", content_.size());
  pass_minutes(1);
  EXPECT_EQ(numbers(), (Numbers{4, 2, 1}));
  pass_minutes(120);
  EXPECT_EQ(names().size(), 3U);
}

TEST_F(ScheduledBackups, DamageThatChangesNoSizeIsFoundWithinADay) {
  start(0, "/b", kBackedUpCluster, 30);
  pass_minutes(90);
  put(names()[0].text(), "?", 5000);
  pass_minutes(30 * 60, Duration::seconds(600));
  EXPECT_EQ(numbers().size(), 30U);
  EXPECT_EQ(numbers().back(), 3U);
  EXPECT_EQ(names().size(), 30U);
}

TEST_F(ScheduledBackups, AFullDiskKeepsAllFilesUntilThereIsRoom) {
  start();
  pass_minutes(150);
  fs_.set_capacity(content_.size() * 21 / 4);  // The budget leaves room for three and a half.
  pass_minutes(180);
  EXPECT_EQ(numbers(), (Numbers{3, 2, 1}));
  EXPECT_EQ(names().size(), 3U);
  savers_.clear();
  start(0, "/b", kBackedUpCluster, 2);
  pass_minutes(1);
  EXPECT_EQ(numbers(), (Numbers{4, 3}));
}

TEST_F(ScheduledBackups, OtherFilesAreNeverRemoved) {
  const std::string own = BackupName{1, 1000, kBackedUpCluster}.text();
  const std::vector<std::string> others = {own + ".gz",
                                           own + ".part",
                                           own + ".2.part.old",
                                           "copy-" + own,
                                           "backup-19700101T001640Z-c1-01.db",
                                           "backup-19700101T001640Z-c1--1.db",
                                           "backup.db",
                                           BackupName{1, 1000, 0xc11}.text(),
                                           BackupName{1, 1000, 0xc11, 1}.text()};
  for (const std::string& name : others) put(name, content_);
  start();
  start(0, "/b", 0xc2);
  pass_minutes(5 * 60);
  EXPECT_THAT(*fs_.list("/b"), testing::IsSupersetOf(others));
  EXPECT_EQ(numbers(), (Numbers{5, 4, 3}));
  EXPECT_EQ(numbers("/b", 0xc2), (Numbers{5, 4, 3}));
}

TEST_F(ScheduledBackups, MembersShareADirectoryAndTakeOver) {
  members_ = 3;
  for (size_t place = 0; place < members_; ++place) start(place);
  pass_minutes(150);
  EXPECT_EQ(numbers(), (Numbers{3, 2, 1}));
  EXPECT_EQ(savers_[0]->attempts, 3);
  EXPECT_EQ(savers_[2]->newest, savers_[0]->newest);
  savers_.erase(savers_.begin());
  pass_minutes(120);
  EXPECT_EQ(numbers(), (Numbers{5, 4, 3}));
  EXPECT_EQ(savers_[0]->attempts, 2);
}

TEST_F(ScheduledBackups, MembersWithOwnDirectoriesEachHaveASeries) {
  members_ = 2;
  start(0, "/first");
  start(1, "/second");
  pass_minutes(150);
  EXPECT_EQ(numbers("/first"), (Numbers{3, 2, 1}));
  EXPECT_EQ(numbers("/second"), (Numbers{3, 2, 1}));
  EXPECT_NE(savers_[0]->newest, savers_[1]->newest);
}

TEST_F(ScheduledBackups, AMemberWaitsForAWriterButNotForADeadOne) {
  const std::string part = BackupName{1, 1000, kBackedUpCluster, 9}.text();
  start();
  for (uint64_t size = 0; size < 30; ++size) {
    put(part, "x", size);
    pass_minutes(5);
  }
  EXPECT_EQ(numbers(), Numbers{});
  pass_minutes(10);
  EXPECT_EQ(numbers(), Numbers{2});
  EXPECT_EQ(names().size(), 1U);
}

TEST_F(ScheduledBackups, AFileThatAnotherMemberHasJustVerifiedIsNotReadAgain) {
  BackupName name{1, clock_.wall_unix_ns() / 1'000'000'000, kBackedUpCluster, 9};
  const std::string part = name.text();
  put(part, content_);
  const Saver& watcher = start();
  pass_minutes(1);
  name.writer = 0;
  ASSERT_TRUE(fs_.rename("/b/" + part, "/b/" + name.text()).is_ok());
  pass_minutes(49);
  EXPECT_EQ(clock_.now - *watcher.newest, Duration::seconds(3000));
  EXPECT_EQ(watcher.steps, 0);
}

TEST_F(ScheduledBackups, AMemberWithoutATurnSavesNothing) {
  start().turn.reset();
  pass_minutes(120);
  EXPECT_EQ(numbers(), Numbers{});
}

TEST_F(ScheduledBackups, ACrashAtAnyStepLeavesAGoodFileAndNoBadOne) {
  for (uint64_t step = 1; step < 16; ++step) {
    for (uint64_t seed = 0; seed < 4; ++seed) {
      savers_.clear();
      start(0, "/b", kBackedUpCluster, 1);
      pass_minutes(1);
      ASSERT_EQ(names().size(), numbers().size()) << "unfinished files are removed";
      ASSERT_TRUE(fs_.sync_directory("/b").is_ok());
      clock_.now = clock_.now + kBackupHour;
      fs_.halt_at(step);
      savers_[0]->schedule.run(savers_[0]->turn);
      fs_.crash(step * 4 + seed);
      const auto complete = std::ranges::count(names(), uint64_t{0}, &BackupName::writer);
      ASSERT_GE(complete, 1) << step << " " << seed;
      ASSERT_EQ(numbers().size(), static_cast<size_t>(complete)) << step << " " << seed;
    }
  }
}

}  // namespace
}  // namespace rallypoint::server
