// RocksReclaimer: which deleted rows give their space back without a defragmentation, and what that copies.
#include <gtest/gtest.h>
#include <rocksdb/db.h>

#include <chrono>
#include <filesystem>
#include <fstream>
#include <map>
#include <set>
#include <thread>

#include "raft/base/check.h"
#include "storage/engine/rocks_engine.h"
#include "storage/engine/rocks_open.h"

namespace rallypoint::storage {
namespace {

class Reclaimer : public testing::Test {
 protected:
  static constexpr int kRows = 2000;  ///< of one blob file
  static constexpr size_t kValueBytes = 12'000, kFileBytes = kRows * kValueBytes;

  Reclaimer() { RALLY_CHECK(mkdtemp(directory_.data()) != nullptr); }
  ~Reclaimer() override {
    engine_.reset();
    std::filesystem::remove_all(directory_);
  }

  void open() {
    engine_ =
        std::move(RocksEngine::open(directory_, {.memtable_bytes = 64 << 20, .history_prefix = 'k'})).value();
  }
  static std::string key_of(int file, int row) { return "k" + std::to_string(100'000 + file * kRows + row); }

  WriteBatch rows_of_file(int file, size_t value_bytes = kValueBytes) {
    WriteBatch batch;
    // Like a summary, it lies in the same blob file but in another table.
    const std::string summary = "Ks" + std::to_string(file);
    batch.put(summary, expected_[summary] = std::string(value_bytes, 's'));
    for (int row = 0; row < kRows; ++row) {
      const std::string key = key_of(file, row);
      batch.put(key, expected_[key] = key + std::string(value_bytes, 'v'));
    }
    return batch;
  }
  /// Returns the new blob file.
  std::filesystem::path write_file(int file) {
    RALLY_CHECK(engine_->write(rows_of_file(file)).is_ok() && engine_->flush().is_ok());
    return *files(".blob").rbegin();
  }
  /// Deletes so many tenths of the rows of each file.
  void erase(const std::vector<int>& tenths, bool flushes = true) {
    WriteBatch batch;
    for (size_t file = 0; file < tenths.size(); ++file) {
      for (int row = 0; row < kRows; ++row) {
        if (row % 10 >= tenths[file]) continue;
        batch.erase(key_of(static_cast<int>(file), row));
        expected_.erase(key_of(static_cast<int>(file), row));
      }
    }
    RALLY_CHECK(engine_->write(batch).is_ok() && (!flushes || engine_->flush().is_ok()));
  }

  [[nodiscard]] std::set<std::filesystem::path> files(const std::string& extension) const {
    std::set<std::filesystem::path> paths;
    for (const auto& entry : std::filesystem::directory_iterator(directory_))
      if (entry.path().extension() == extension) paths.insert(entry.path());
    return paths;
  }
  static std::map<std::string, std::string> contents(const EngineView& view) {
    std::map<std::string, std::string> rows;
    EXPECT_TRUE(
        view.scan("", "", [&](auto key, auto value) { return rows.emplace(key, value).second; }).is_ok());
    return rows;
  }

  std::string directory_ = std::filesystem::temp_directory_path() / "rallypoint-reclaimer-XXXXXX";
  std::unique_ptr<RocksEngine> engine_;
  std::map<std::string, std::string> expected_;
};

TEST_F(Reclaimer, EmptiesMostlyUnusedFilesAndLeavesOlderOnesThatAreInUse) {
  open();
  const auto oldest = write_file(0), middle = write_file(1), newest = write_file(2);
  erase({1, 9, 0});
  engine_->reclaim();
  EXPECT_TRUE(exists(oldest) && exists(newest));
  EXPECT_FALSE(exists(middle));
  EXPECT_LT(engine_->bytes_used(), kFileBytes * 22 / 10);
  EXPECT_TRUE(contents(*engine_) == expected_);
}

TEST_F(Reclaimer, CopiesNothingFromFilesThatAreMostlyInUse) {
  open();
  for (int file = 0; file < 3; ++file) write_file(file);
  const auto before = files(".blob");
  erase({3, 3, 3});
  engine_->reclaim();
  EXPECT_EQ(files(".blob"), before);
}

TEST_F(Reclaimer, FreesSmallRowsByItselfWhenNothingMoreIsWritten) {
  open();
  ASSERT_TRUE(engine_->write(rows_of_file(0, 400)).is_ok() && engine_->flush().is_ok());
  erase({9}, /*flushes=*/false);
  const auto is_freed = [&] { return engine_->bytes_used() < kRows * 100; };
  for (int i = 0; i < 3000 && !is_freed(); ++i) std::this_thread::sleep_for(std::chrono::milliseconds(10));
  EXPECT_TRUE(is_freed());
  EXPECT_TRUE(contents(*engine_) == expected_);
}

TEST_F(Reclaimer, FreesFewRowsIfTheyAreLarge) {
  open();
  WriteBatch rows, deletions;
  for (int row = 0; row < 30; ++row) rows.put(key_of(0, row), std::string(1 << 20, 'v'));
  for (int row = 2; row < 30; ++row) deletions.erase(key_of(0, row));
  ASSERT_TRUE(engine_->write(rows).is_ok() && engine_->flush().is_ok() && engine_->write(deletions).is_ok());
  engine_->reclaim();  // It notes the deletions, and flushes them if the next call finds no more.
  engine_->reclaim();
  EXPECT_LT(engine_->bytes_used(), 3U << 20);
  EXPECT_EQ(contents(*engine_).size(), 2U);
}

TEST_F(Reclaimer, EndsItsWorkWhileAViewKeepsDeletedValues) {
  open();
  const auto file = write_file(0);
  auto delays_the_thread = engine_->snapshot();
  erase({9});
  const auto view = engine_->snapshot();
  const auto viewed = expected_;
  erase({10});
  delays_the_thread.reset();
  engine_->reclaim();
  EXPECT_TRUE(exists(file));
  EXPECT_TRUE(contents(*view) == viewed);
  EXPECT_TRUE(contents(*engine_) == expected_);
}

TEST_F(Reclaimer, EmptiesTheFilesOfAnOlderRelease) {
  {
    rocksdb::Options options;
    options.create_if_missing = options.enable_blob_files = true;
    std::unique_ptr<rocksdb::DB> db;
    ASSERT_TRUE(open_rocks(options, directory_, RocksAccess::kWrite, db).ok());
    const WriteBatch rows = rows_of_file(0);
    for (const auto& row : rows.operations()) ASSERT_TRUE(db->Put({}, row.key, row.value).ok());
    for (int row = 0; row < kRows; ++row) {
      if (row == 0) {
        ASSERT_TRUE(db->Flush({}).ok());
      }
      if (row % 10 == 0) continue;
      ASSERT_TRUE(db->Delete({}, key_of(0, row)).ok());
      expected_.erase(key_of(0, row));
    }
    ASSERT_TRUE(db->CompactRange({}, nullptr, nullptr).ok());
  }
  open();
  engine_->reclaim();
  EXPECT_LT(engine_->bytes_used(), kFileBytes / 5);
  EXPECT_TRUE(contents(*engine_) == expected_);
}

TEST_F(Reclaimer, ADamagedValueIsAnErrorAndIsNeitherCopiedNorDropped) {
  open();
  const auto file = write_file(0);
  // The last value stays in use.
  std::fstream(file, std::ios::in | std::ios::out | std::ios::binary).seekp(-1000, std::ios::end).put('x');
  erase({9});
  engine_->reclaim();
  EXPECT_EQ(engine_->get(key_of(0, kRows - 1)).status().code(), Code::kDataLoss);
  EXPECT_EQ(engine_->write(rows_of_file(1, 1)).code(), Code::kDataLoss);
}

}  // namespace
}  // namespace rallypoint::storage
