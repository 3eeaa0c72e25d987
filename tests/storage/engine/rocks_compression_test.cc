// RocksCompression: when blob files are compressed, and the way back to files that need no codec.
#include "storage/engine/rocks_compression.h"

#include <gtest/gtest.h>

#include <atomic>
#include <chrono>
#include <filesystem>
#include <fstream>
#include <map>
#include <thread>

#include "raft/base/check.h"
#include "raft/base/random.h"
#include "storage/engine/rocks_engine.h"

namespace rallypoint::storage {
namespace {

class Compression : public testing::Test {
 protected:
  static constexpr int kRows = 500;  ///< of one blob file
  static constexpr uint64_t kValueBytes = 4000, kFileBytes = kRows * kValueBytes;
  static constexpr uint64_t kDiskBytes = uint64_t{1} << 30;

  Compression() {
    RALLY_CHECK(mkdtemp(directory_.data()) != nullptr);
    reopen();
  }
  ~Compression() override {
    engine_.reset();
    std::filesystem::remove_all(directory_);
  }

  void reopen() {
    engine_.reset();
    const auto measure = [this] { return DiskBudget{kDiskBytes, free_bytes_}; };
    const CompressionRule rule{"0meta", [](std::string_view value) { return value == "on"; }};
    engine_ =
        RocksEngine::open(directory_, {.history_prefix = 'k', .measure_disk = measure, .compression = rule})
            .value();
  }
  void set_room(uint64_t bytes) {
    free_bytes_ = DiskBudget{kDiskBytes}.kept_bytes(DiskUse::kDeferrable) + bytes;
  }

  void put(const std::string& key, const std::string& value) {
    WriteBatch batch;
    batch.put(key, expected_[key] = value);
    RALLY_CHECK(engine_->write(batch).is_ok());
  }
  void stop_compressing() {
    put("0meta", "off");
    RALLY_CHECK(engine_->flush().is_ok());
  }
  /// The switch takes effect on another thread, so this waits until a new file shows it.
  void start_compressing() {
    put("0meta", "on");
    RALLY_CHECK(eventually([&] {
      put("probe", std::string(1000, 'p'));
      return engine_->flush().is_ok() && blob_bytes(/*compressed=*/true) > 0;
    }));
  }
  static std::string key_of(int file, int row) { return "k" + std::to_string(100'000 + file * kRows + row); }
  void write_file(int file, char letter = 'v') {
    for (int row = 0; row < kRows; ++row)
      put(key_of(file, row), key_of(file, row) + std::string(kValueBytes, letter));
    RALLY_CHECK(engine_->flush().is_ok());
  }

  static bool eventually(const std::function<bool()>& holds) {
    for (int i = 0; i < 3000; ++i, std::this_thread::sleep_for(std::chrono::milliseconds(10)))
      if (holds()) return true;
    return false;
  }
  bool reclaim_until(const std::function<bool()>& holds) {
    return eventually([&] { return engine_->reclaim(), holds(); });
  }
  bool becomes_plain() {
    return reclaim_until([&] { return !engine_->compressed_files(); });
  }
  [[nodiscard]] uint64_t missing_room() const {
    return engine_->compressed_files().value_or(CompressedFiles()).missing_room_bytes;
  }

  /// Byte 13 of a blob file names its codec.
  [[nodiscard]] uint64_t blob_bytes(bool compressed) const {
    uint64_t bytes = 0;
    for (const auto& entry : std::filesystem::directory_iterator(directory_)) {
      std::ifstream file(entry.path(), std::ios::binary);
      if (entry.path().extension() != ".blob" || (file.seekg(13).get() != 0) != compressed || !file) continue;
      bytes += static_cast<uint64_t>(file.seekg(0, std::ios::end).tellg());
    }
    return bytes;
  }
  static std::map<std::string, std::string> contents(const EngineView& view) {
    std::map<std::string, std::string> rows;
    EXPECT_TRUE(
        view.scan("", "", [&](auto key, auto value) { return rows.emplace(key, value).second; }).is_ok());
    return rows;
  }
  /// A checkpoint has exactly the files that another release would open.
  void expect_plain_files() {
    const std::string copy = directory_ + "/copy";
    ASSERT_TRUE(engine_->link_files(copy).is_ok());
    for (const auto& entry : std::filesystem::directory_iterator(copy))
      EXPECT_TRUE(entry.path().extension() != ".blob" || std::ifstream(entry.path()).seekg(13).get() == 0)
          << entry.path();
    EXPECT_TRUE(contents(*RocksEngine::open_read_only(copy).value()) == expected_);
    std::filesystem::remove_all(copy);
  }

  std::string directory_ = std::filesystem::temp_directory_path() / "rallypoint-compression-XXXXXX";
  std::atomic<uint64_t> free_bytes_ = kDiskBytes;
  std::unique_ptr<RocksEngine> engine_;
  std::map<std::string, std::string> expected_;
};

TEST_F(Compression, ThisBuildHasTheCodec) {
  EXPECT_TRUE(check_rocks_codec().is_ok());
}

TEST_F(Compression, BeginsOnlyWhenTheRowAllowsIt) {
  stop_compressing();
  write_file(0);
  reopen();
  EXPECT_FALSE(engine_->compressed_files());
  EXPECT_EQ(blob_bytes(true), 0U);
  start_compressing();
  write_file(1);
  EXPECT_TRUE(engine_->compressed_files());
  EXPECT_LT(blob_bytes(true), kFileBytes / 10);
  EXPECT_LT(blob_bytes(false), kFileBytes * 11 / 10);
  EXPECT_TRUE(contents(*engine_) == expected_);
}

TEST_F(Compression, GoesOnAfterAStart) {
  start_compressing();
  write_file(0);
  reopen();
  engine_->reclaim();
  EXPECT_LT(blob_bytes(true) + blob_bytes(false), kFileBytes / 10);
  const uint64_t before = blob_bytes(true);
  EXPECT_TRUE(eventually([&] { return write_file(1), blob_bytes(true) > before + kRows; }));
}

TEST_F(Compression, ADefragmentationCompressesOlderFiles) {
  write_file(0);
  start_compressing();
  ASSERT_TRUE(engine_->defragment([] { return false; }).is_ok());
  EXPECT_LT(blob_bytes(true) + blob_bytes(false), kFileBytes / 10);
  EXPECT_TRUE(contents(*engine_) == expected_);
}

TEST_F(Compression, RandomValuesGrowByLessThanAPercent) {
  const auto write_random_values = [&](int file) {
    Random random(1);
    for (int row = 0; row < kRows; ++row) {
      std::string value(kValueBytes, 0);
      for (char& byte : value) byte = static_cast<char>(random.next());
      put(key_of(file, row), value);
    }
    ASSERT_TRUE(engine_->flush().is_ok());
  };
  write_random_values(0);
  start_compressing();
  write_random_values(1);
  EXPECT_LT(blob_bytes(true), blob_bytes(false) * 101 / 100);
  stop_compressing();
  ASSERT_TRUE(becomes_plain());
  expect_plain_files();
}

TEST_F(Compression, EndsWithPlainFilesWhileWritesGoOn) {
  start_compressing();
  for (int file = 0; file < 12; ++file) write_file(file);
  stop_compressing();
  int file = 6;
  ASSERT_TRUE(reclaim_until([&] { return write_file(file++ % 14, 'w'), !engine_->compressed_files(); }));
  expect_plain_files();
}

TEST_F(Compression, WaitsForRoomForAllFilesAndAStartGoesOn) {
  start_compressing();
  for (int file = 0; file < 4; ++file) write_file(file);
  set_room(3 * kFileBytes);
  stop_compressing();
  reopen();
  EXPECT_TRUE(engine_->compressed_files());
  ASSERT_TRUE(reclaim_until([&] { return missing_room() != 0; }));
  EXPECT_GT(missing_room(), kFileBytes * 9 / 10);
  EXPECT_LT(missing_room(), kFileBytes * 11 / 10);
  EXPECT_LT(blob_bytes(false), kFileBytes / 10);
  free_bytes_ += missing_room();
  ASSERT_TRUE(becomes_plain());
  expect_plain_files();
}

TEST_F(Compression, WorkThatFreesSpaceDecompressesNothing) {
  start_compressing();
  write_file(0);
  for (int row = 0; row < kRows; row += 2) put(key_of(0, row), "small");
  set_room(0);
  stop_compressing();
  ASSERT_TRUE(reclaim_until([&] { return missing_room() != 0; }));
  ASSERT_TRUE(engine_->defragment([] { return false; }).is_ok());
  EXPECT_LT(blob_bytes(false), kFileBytes / 10);
}

TEST_F(Compression, DeletesFreeAFullDiskWhileADowngradeWaitsForRoom) {
  constexpr int kFiles = 40;
  start_compressing();
  Random random(1);
  for (int file = 0; file < kFiles; ++file) {
    for (int row = 0; row < kRows; ++row) {
      std::string value(kValueBytes, 0);
      for (size_t i = 0; i < kValueBytes / 2; ++i) value[i] = static_cast<char>(random.next());
      put(key_of(file, row), value);
    }
    ASSERT_TRUE(engine_->flush().is_ok());
  }
  set_room(0);
  stop_compressing();
  ASSERT_TRUE(reclaim_until([&] { return missing_room() != 0; }));
  const uint64_t before = blob_bytes(true) + blob_bytes(false);
  WriteBatch deletes;
  for (int row = 0; row < kFiles * kRows; ++row)
    if (row % 10 != 0) deletes.erase(key_of(0, row));
  ASSERT_TRUE(engine_->write(deletes).is_ok());
  ASSERT_TRUE(engine_->flush().is_ok());
  EXPECT_TRUE(reclaim_until([&] { return blob_bytes(true) + blob_bytes(false) < before / 2; }));
}

TEST_F(Compression, WaitsForAViewThatKeepsReplacedValues) {
  start_compressing();
  write_file(0);
  auto view = engine_->snapshot();
  const auto viewed = expected_;
  write_file(0, 'w');
  stop_compressing();
  ASSERT_TRUE(reclaim_until([&] { return blob_bytes(false) >= kFileBytes; }));
  for (int i = 0; i < 5; ++i) engine_->reclaim();
  EXPECT_TRUE(engine_->compressed_files());
  EXPECT_TRUE(contents(*view) == viewed);
  view.reset();
  ASSERT_TRUE(becomes_plain());
  expect_plain_files();
}

TEST_F(Compression, ACancelledDowngradeKeepsTheFiles) {
  start_compressing();
  write_file(0);
  set_room(0);
  stop_compressing();
  ASSERT_TRUE(reclaim_until([&] { return missing_room() != 0; }));
  put("0meta", "on");
  EXPECT_EQ(missing_room(), 0U);
  free_bytes_ = kDiskBytes;
  engine_->reclaim();
  EXPECT_TRUE(engine_->compressed_files());
  EXPECT_LT(blob_bytes(false), kFileBytes / 10);
}

}  // namespace
}  // namespace rallypoint::storage
