#include "storage/wal/kept_entries.h"

#include <gtest/gtest.h>

#include <map>

#include "storage/fs/memory_file_system.h"
#include "tests/storage/wal/wal_support.h"

namespace rallypoint::storage {
namespace {

/// A log with small segments, and a model of all its entries.
class KeptLogFiles {
 public:
  void append(uint64_t first, uint64_t count, size_t payload_bytes) {
    if (first <= last()) ++term_;
    writes_.push_back(entries_write(term_, first, count, std::string(payload_bytes, 'p')));
    entries_.erase(entries_.lower_bound(first), entries_.end());
    for (const raft::Entry& entry : writes_.back().entries) entries_[entry.index.value()] = entry;
  }
  void sync() {
    ASSERT_TRUE(wal->append(std::exchange(writes_, {})).is_ok());
    ASSERT_TRUE(wal->sync().is_ok());
    ASSERT_TRUE(wal->mark().is_ok());
  }
  void cut(uint64_t index, std::optional<Index> keep_after) {
    writes_.push_back({.compact_to = start_meta(entries_[index].term.value(), index)});
    sync();
    ASSERT_TRUE(wal->release(Index(index), keep_after).is_ok());
    while (wal->kept().remove_next().value()) continue;
  }
  void retire(uint64_t index) {
    writes_.push_back({.compact_to = start_meta(term_, index)});
    sync();
    ASSERT_TRUE(wal->retire(Index(index)).is_ok());
  }
  bool has_segment(uint64_t number) { return files.exists(segment_path("wal", number)).value(); }
  void reopen() {
    wal.reset();
    wal = Wal::open(files, "wal", kTestDirectory, small_segments()).value().wal;
  }
  void expect_readable(uint64_t first, uint64_t end) {
    while (first <= end) {
      const auto read = wal->kept().read(Index(first), Index(end), 1000);
      ASSERT_TRUE(read.is_ok()) << read.status();
      for (const raft::Entry& entry : *read) ASSERT_EQ(entry, entries_[first++]);
    }
    EXPECT_EQ(first, end + 1);
  }
  [[nodiscard]] uint64_t last() const { return entries_.size(); }

  MemoryFileSystem files;
  std::unique_ptr<Wal> wal = Wal::create(files, "wal", kTestDirectory, small_segments()).value().wal;

 private:
  uint64_t term_ = 1;
  std::vector<raft::Write> writes_;
  std::map<uint64_t, raft::Entry> entries_;
};

TEST(KeptEntries, AgreeWithAModelAcrossTruncationsAndRestarts) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    SCOPED_TRACE(seed);
    Random random(seed);
    KeptLogFiles log;
    uint64_t start = 0, kept_after = 0;
    for (int step = 0; step < 60; ++step) {
      for (uint64_t writes = random.between(1, 3); writes > 0; --writes) {
        const uint64_t first = random.chance(1, 4) ? random.between(start, log.last()) : log.last();
        log.append(first + 1, random.between(1, 6), random.below(400));
      }
      log.sync();
      if (random.chance(1, 4)) {
        start = random.between(start + 1, log.last());
        if (random.chance(1, 3)) kept_after = random.between(kept_after, start);
        log.cut(start, Index(kept_after));
      } else if (random.chance(1, 15)) {
        log.reopen();
        kept_after = start;
      }
      log.expect_readable(kept_after + 1, random.between(kept_after, log.last()));
    }
  }
}

TEST(KeptEntries, TheirFilesGoWhenNobodyNeedsThemAndAtAStart) {
  for (const bool restarts : {false, true}) {
    KeptLogFiles log;
    log.append(1, 100, 300);
    log.cut(90, Index(5));
    EXPECT_GT(log.files.size_of_all("wal/kept").value(), 20'000U);
    restarts ? log.reopen() : log.cut(90, std::nullopt);
    EXPECT_FALSE(log.files.exists("wal/kept").value());
    EXPECT_EQ(log.wal->kept().read(Index(6), Index(90), 1000).status().code(), Code::kNotFound);
    log.expect_readable(91, 100);
  }
}

TEST(KeptEntries, AFullDiskDropsNoneThatRaftCountsOn) {
  KeptLogFiles log;
  log.append(1, 100, 300);
  log.sync();
  log.files.set_capacity(log.files.used_bytes() + 10'000);
  log.cut(90, Index(5));
  log.expect_readable(6, 100);
}

TEST(KeptEntries, RetiredSegmentsGoOneByOneUnlessTooManyWait) {
  KeptLogFiles log;
  log.append(1, 200, 300);
  log.retire(50);
  EXPECT_TRUE(log.has_segment(1));
  EXPECT_TRUE(log.wal->kept().remove_next().value());
  EXPECT_FALSE(log.has_segment(1));
  EXPECT_TRUE(log.has_segment(2));
  log.retire(190);
  EXPECT_FALSE(log.has_segment(2));
  EXPECT_EQ(log.wal->kept().retired_bytes(), 0U);
}

TEST(KeptEntries, RetiredSegmentsGoAtOnceFromAShortDisk) {
  KeptLogFiles log;
  log.append(1, 100, 300);
  log.sync();
  log.files.set_capacity(log.files.used_bytes() + 10'000);
  log.retire(50);
  EXPECT_FALSE(log.has_segment(2));
}

TEST(KeptEntries, NoRemovalFollowsOneThatMayNotBeDurable) {
  KeptLogFiles log;
  log.append(1, 100, 300);
  log.retire(50);
  log.files.fail_operation(2, Status::data_loss("the sync of the folder has failed"));
  EXPECT_EQ(log.wal->kept().remove_next().status().code(), Code::kDataLoss);
  EXPECT_EQ(log.wal->kept().remove_retired().code(), Code::kDataLoss);
  EXPECT_TRUE(log.has_segment(2));
}

TEST(KeptEntries, DamageIsNoticed) {
  KeptLogFiles log;
  log.append(1, 100, 300);
  log.cut(90, Index(0));
  const std::string path = "wal/kept/" + log.files.list("wal/kept").value().at(1);
  std::string content = log.files.contents(path);
  content[content.find("pppp")] ^= 1;
  log.files.set_contents(path, content);
  EXPECT_EQ(log.wal->kept().read(Index(1), Index(90), 100'000).status().code(), Code::kDataLoss);
}

}  // namespace
}  // namespace rallypoint::storage
