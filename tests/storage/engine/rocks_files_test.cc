// RocksEngine and its files: flipped bits in several levels of tables and in blob files, and defragmentation.
#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <rocksdb/db.h>

#include <atomic>
#include <filesystem>
#include <fstream>
#include <map>
#include <set>
#include <thread>

#include "raft/base/damaged_data.h"
#include "raft/base/random.h"
#include "storage/engine/rocks_engine.h"
#include "storage/engine/rocks_open.h"

namespace rallypoint::storage {
namespace {

class RocksFiles : public testing::Test {
 protected:
  using Contents = std::map<std::string, std::string>;
  static constexpr size_t kBlobValueBytes = 17'000;

  RocksFiles() { RALLY_CHECK(mkdtemp(directory_.data()) != nullptr); }
  ~RocksFiles() override { std::filesystem::remove_all(directory_); }

  static std::string key_of(char prefix, int number) { return prefix + std::to_string(10'000 + number); }
  static bool never() { return false; }
  static bool always(uint64_t) { return true; }

  /// Writes several tables into each of the levels 3, 2 and 1, and one into level 0. Newer levels replace and
  /// delete rows of older ones, also by range. RocksDB is used directly, because it can be told the level.
  void write_levels() {
    rocksdb::Options options;
    options.create_if_missing = true;
    options.disable_auto_compactions = true;
    options.compression = rocksdb::kNoCompression;
    options.enable_blob_files = true;
    options.min_blob_size = kBlobValueBytes;
    std::unique_ptr<rocksdb::DB> db;
    ASSERT_TRUE(open_rocks(options, directory_, RocksAccess::kWrite, db).ok());
    for (int level = 3; level >= 0; --level) {
      write_generation(*db, level);
      ASSERT_TRUE(db->Flush({}).ok());
      if (level == 0) break;
      rocksdb::ColumnFamilyMetaData files;
      db->GetColumnFamilyMetaData(&files);
      rocksdb::CompactionOptions small;
      small.compression = rocksdb::kNoCompression;
      small.output_file_size_limit = 16 << 10;
      ASSERT_TRUE(db->CompactFiles(small, {files.levels[0].files.at(0).name}, level).ok());
      files = {};
      db->GetColumnFamilyMetaData(&files);
      ASSERT_GE(files.levels[static_cast<size_t>(level)].files.size(), 3U);
    }
  }
  void write_generation(rocksdb::DB& db, int level) {
    rocksdb::WriteBatch batch;
    for (const char prefix : {'k', 'w'}) {
      for (int number = 0; number < 240; ++number) {
        if (number % 4 != level && number % 7 != 0) continue;
        const std::string key = key_of(prefix, number);
        expected_[key] =
            std::string(number == 100 + level ? kBlobValueBytes : 400, static_cast<char>('a' + level));
        batch.Put(key, expected_[key]);
      }
      batch.Delete(key_of(prefix, level + 1));
      expected_.erase(key_of(prefix, level + 1));
    }
    const std::string from = key_of('w', 20 + 50 * level), to = key_of('w', 45 + 50 * level);
    batch.DeleteRange(from, to);
    expected_.erase(expected_.lower_bound(from), expected_.lower_bound(to));
    rocksdb::WriteOptions options;
    options.disableWAL = true;
    ASSERT_TRUE(db.Write(options, &batch).ok());
  }

  [[nodiscard]] std::set<std::filesystem::path> files(const std::set<std::string>& extensions) const {
    std::set<std::filesystem::path> paths;
    for (const auto& entry : std::filesystem::directory_iterator(directory_))
      if (extensions.contains(entry.path().extension())) paths.insert(entry.path());
    return paths;
  }
  [[nodiscard]] uint64_t bytes_on_disk() const {
    uint64_t bytes = 0;
    for (const auto& path : files({".sst", ".blob"})) bytes += std::filesystem::file_size(path);
    return bytes;
  }
  static void flip(const std::filesystem::path& path, uint64_t offset) {
    std::fstream file(path, std::ios::in | std::ios::out | std::ios::binary);
    const int byte = file.seekg(static_cast<std::streamoff>(offset)).get();
    file.seekp(static_cast<std::streamoff>(offset)).put(static_cast<char>(byte ^ 1 << offset % 8));
  }

  /// Fails the test if the scan shows a wrong row, or misses one without an error.
  [[nodiscard]] Status scan_all(const EngineView& view) const {
    auto next = expected_.begin();
    Status status = view.scan("", "", [&](std::string_view key, std::string_view value) {
      const bool is_right = next != expected_.end() && next->first == key && next->second == value;
      EXPECT_TRUE(is_right) << "wrong row " << key;
      if (is_right) ++next;
      return is_right;
    });
    EXPECT_TRUE(status.is_ok() ? next == expected_.end() : status.code() == Code::kDataLoss) << status;
    return status;
  }

  /// Writes 100 rows, and then deletes all but every tenth.
  void write_and_delete(Engine& engine, size_t value_bytes) {
    WriteBatch puts, deletes;
    for (int number = 0; number < 100; ++number) {
      const std::string key = key_of('k', number), value(value_bytes, static_cast<char>(number));
      puts.put(key, value);
      if (number % 10 == 0)
        expected_[key] = value;
      else
        deletes.erase(key);
    }
    ASSERT_TRUE(engine.write(puts).is_ok());
    ASSERT_TRUE(engine.flush().is_ok());
    if (keeps_view_) view_ = engine.snapshot();
    ASSERT_TRUE(engine.write(deletes).is_ok());
  }

  std::string directory_ = std::filesystem::temp_directory_path() / "rallypoint-files-XXXXXX";
  Contents expected_;
  bool keeps_view_ = false;  ///< of the rows before the deletes
  std::unique_ptr<EngineView> view_;
};

TEST_F(RocksFiles, AFlippedBitIsAnErrorAndNeverAMissingOrOldRow) {
  ASSERT_NO_FATAL_FAILURE(write_levels());
  ASSERT_TRUE(scan_all(**open_rocks_engine(directory_)).is_ok());
  ASSERT_GE(files({".blob"}).size(), 4U);
  Random random(1);
  for (const auto& path : files({".sst", ".blob"})) {
    const uint64_t size = std::filesystem::file_size(path);
    // The first block, any block, and the index, properties or footer.
    for (const uint64_t offset :
         {uint64_t{100}, random.between(0, size - 1), size - random.between(1, 1000)}) {
      SCOPED_TRACE(path.filename().string() + " at " + std::to_string(offset));
      flip(path, offset);
      if (const auto engine = open_rocks_engine(directory_); engine.is_ok()) {
        const bool is_intact = scan_all(*(*engine)->snapshot()).is_ok();
        EXPECT_EQ((*engine)->take_damage_seen(), !is_intact);
        EXPECT_FALSE(is_intact && offset == 100);
      } else {
        EXPECT_EQ(engine.status().code(), Code::kDataLoss) << engine.status();
      }
      flip(path, offset);
    }
  }
}

TEST_F(RocksFiles, VerifyingFindsDamageBehindTheCache) {
  ASSERT_NO_FATAL_FAILURE(write_levels());
  const auto engine = *open_rocks_engine(directory_);
  ASSERT_TRUE(scan_all(*engine).is_ok());
  ASSERT_TRUE(engine->verify_files(always).is_ok());
  for (const auto& path : files({".sst"})) {
    flip(path, 100);
    EXPECT_TRUE(scan_all(*engine).is_ok());
    EXPECT_EQ(engine->verify_files(always).code(), Code::kDataLoss) << path;
    flip(path, 100);
  }
}

TEST_F(RocksFiles, DefragmentingDoesNotTurnDamageIntoMissingRows) {
  ASSERT_NO_FATAL_FAILURE(write_levels());
  for (const auto& path : files({".sst"})) {
    if (!std::filesystem::exists(path)) continue;  // The levels above a damaged one have been merged.
    flip(path, 100);
    EXPECT_EQ((*open_rocks_engine(directory_))->defragment(never).code(), Code::kDataLoss) << path;
    flip(path, 100);
  }
  const auto engine = *open_rocks_engine(directory_);
  EXPECT_TRUE(engine->defragment(never).is_ok());
  EXPECT_TRUE(scan_all(*engine).is_ok());
}

TEST_F(RocksFiles, DefragmentingFreesTablesAndBlobFiles) {
  const auto engine = *open_rocks_engine(directory_);
  for (const size_t value_bytes : {size_t{8'000}, 3 * kBlobValueBytes}) {
    write_and_delete(*engine, value_bytes);
    ASSERT_GT(engine->bytes_used(), 100 * value_bytes);
    ASSERT_TRUE(engine->defragment(never).is_ok());
    EXPECT_LT(bytes_on_disk(), 11 * value_bytes);
    EXPECT_LT(engine->bytes_used(), 11 * value_bytes);
    EXPECT_TRUE(scan_all(*engine).is_ok());
  }
  WriteBatch rest;
  for (const auto& [key, value] : expected_) rest.erase(key);
  ASSERT_TRUE(engine->write(rest).is_ok());
  ASSERT_TRUE(engine->defragment(never).is_ok());
  EXPECT_EQ(bytes_on_disk(), 0U);
}

TEST_F(RocksFiles, RowsAndDeletedRangesShareAMemtableWithTheHistory) {
  const auto engine = *open_rocks_engine(directory_);
  WriteBatch batch;
  for (int number = 0; number < 100; ++number) {
    batch.put(key_of('k', number), expected_[key_of('k', number)] = "history");
    batch.put(key_of('w', number), "deleted");
    batch.erase_range(key_of('w', number), "x");
  }
  ASSERT_TRUE(engine->write(batch).is_ok());
  EXPECT_TRUE(scan_all(*engine).is_ok());
}

TEST_F(RocksFiles, TablesHaveThePinnedFormat) {
  write_and_delete(**open_rocks_engine(directory_), 8'000);
  // The footer begins with the kind of checksum, and ends with the format's version and a magic number.
  std::ifstream file(*files({".sst"}).begin(), std::ios::binary);
  const std::string table(std::istreambuf_iterator<char>(file), {});
  EXPECT_EQ(table[table.size() - 53], 4) << "XXH3";
  EXPECT_EQ(table.substr(table.size() - 12, 4), std::string("\5\0\0\0", 4));
  EXPECT_THAT(table, testing::HasSubstr("NoCompression"));
}

TEST_F(RocksFiles, DefragmentingWaitsForAViewOfTheDeletedRows) {
  const auto engine = *open_rocks_engine(directory_);
  keeps_view_ = true;
  write_and_delete(*engine, 8'000);
  int questions = 0;
  EXPECT_EQ(engine->defragment([&] { return ++questions == 20; }).code(), Code::kCancelled);
  EXPECT_TRUE(engine->defragment([&] { return view_.reset(), false; }).is_ok());
  EXPECT_LT(bytes_on_disk(), 11 * 8'000U);
}

TEST_F(RocksFiles, DefragmentingEndsBeforeTheDiskIsFull) {
  std::atomic<uint64_t> free_bytes = 10 << 20;
  RocksOptions options;
  options.measure_disk = [&] { return DiskBudget{uint64_t{100} << 30, free_bytes}; };
  const auto engine = std::move(RocksEngine::open(directory_, options)).value();
  write_and_delete(*engine, 8'000);
  const Status refused = engine->defragment(never);
  EXPECT_EQ(refused.code(), Code::kResourceExhausted);
  EXPECT_THAT(refused.message(), testing::HasSubstr("the 10 MB that are free"));
  write_and_delete(*engine, 8'000);
  free_bytes = 100 << 20;
  EXPECT_TRUE(engine->defragment(never).is_ok());
  EXPECT_TRUE(scan_all(*engine).is_ok());
}

TEST_F(RocksFiles, WritesGoOnWhileNoCompactionHasRoom) {
  RocksOptions options;
  options.measure_disk = [] { return DiskBudget{100 << 20, 0}; };
  for (int start = 0; start < 2; ++start) {
    const auto engine = std::move(RocksEngine::open(directory_, options)).value();
    for (int table = 0; table < (start == 0 ? 65 : 1); ++table) {  // A flush waits from 39 on.
      WriteBatch batch;
      batch.put("key", std::to_string(table));
      ASSERT_EQ(engine->write(batch), Status::ok());
      ASSERT_EQ(engine->flush(), Status::ok());
    }
  }
}

TEST_F(RocksFiles, AManifestThatCannotBeWrittenLeavesTheOldOne) {
  auto engine = std::move(RocksEngine::open(directory_)).value();
  WriteBatch puts, deletes;
  for (int number = 0; number < 2000; ++number) {
    puts.put(key_of('k', number), "value");
    if (number != 0) deletes.erase(key_of('k', number));
  }
  for (const WriteBatch* batch : {&puts, &deletes}) {
    ASSERT_EQ(engine->write(*batch), Status::ok());
    ASSERT_EQ(engine->flush(), Status::ok());
  }
  // Directories take the names of the next manifests.
  std::vector<std::string> obstacles;
  for (int number = 1; number < 100; ++number) {
    const std::string path = directory_ + "/MANIFEST-" + std::to_string(1'000'000 + number).substr(1);
    if (std::error_code exists; std::filesystem::create_directory(path, exists)) obstacles.push_back(path);
  }
  engine->reclaim();
  EXPECT_FALSE(engine->write(deletes).is_ok() && engine->flush().is_ok());
  engine.reset();
  for (const std::string& path : obstacles) std::filesystem::remove(path);
  const auto reopened = RocksEngine::open(directory_);
  ASSERT_EQ(reopened.status(), Status::ok());
  EXPECT_EQ((*reopened)->get(key_of('k', 0)).value(), "value");
}

TEST_F(RocksFiles, ABatchThatOverfillsTheMemtableCountsAsUnflushed) {
  const auto engine = std::move(RocksEngine::open(directory_, {.memtable_bytes = 1 << 20})).value();
  WriteBatch batch;
  for (int number = 0; number < 300; ++number) batch.put(key_of('k', number), std::string(10'000, 'v'));
  ASSERT_EQ(engine->write(batch), Status::ok());
  EXPECT_GE(engine->unflushed_bytes(), 3'000'000U);
  ASSERT_EQ(engine->flush(), Status::ok());
  EXPECT_LT(engine->unflushed_bytes(), 100'000U);
}

TEST_F(RocksFiles, AMissingManifestIsDamage) {
  write_levels();
  for (const auto& file : std::filesystem::directory_iterator(directory_))
    if (file.path().filename().string().starts_with("MANIFEST-")) std::filesystem::remove(file);
  const Status status = RocksEngine::open(directory_).status();
  EXPECT_EQ(status.code(), Code::kDataLoss);
  EXPECT_THAT(status.message(), testing::EndsWith(kDamagedDataAdvice));
}

}  // namespace
}  // namespace rallypoint::storage
