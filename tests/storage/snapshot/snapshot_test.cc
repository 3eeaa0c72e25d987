#include "storage/snapshot/snapshot_file.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <openssl/evp.h>

#include "raft/base/random.h"
#include "tests/support/memory_engine.h"
#include "storage/fs/memory_file_system.h"
#include "storage/snapshot/saved_snapshot.h"
#include "storage/snapshot/snapshot_transfer.h"
#include "storage/snapshot/state_directory.h"

namespace rallypoint::storage {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;
using Rows = MemoryEngine::Rows;

const SnapshotPoint kPoint{Term(2), Index(9), "who decides"};

void fill(Engine& engine, int rows, uint64_t seed = 1) {
  Random random(seed);
  WriteBatch batch;
  for (int i = 0; i < rows; ++i) {
    batch.put("key" + std::to_string(random.below(1'000'000)),
              std::string(random.below(300), static_cast<char>(i)));
  }
  batch.put("large", std::string(200'000, 'L'));
  RALLY_CHECK(engine.write(batch).is_ok());
}

std::string read_all(SnapshotReader& reader, size_t piece_bytes) {
  std::string whole;
  for (bool last = false; !last;) {
    auto piece = reader.read(whole.size(), piece_bytes);
    RALLY_CHECK(piece.is_ok(), "status", piece.status());
    whole += piece->data.view();
    last = piece->last;
  }
  return whole;
}

TEST(SnapshotFile, WorkedExampleHasTheDocumentedSizes) {
  MemoryFileSystem files;
  MemoryEngine engine;
  WriteBatch batch;
  batch.put("k", "v1");
  ASSERT_TRUE(engine.write(batch).is_ok());
  const auto info = write_snapshot(files, "s", {Term(2), Index(9), ""}, engine);
  ASSERT_TRUE(info.is_ok()) << info.status();
  EXPECT_EQ(info->bytes, 36u + 12 + 11 + 36);
  EXPECT_EQ(info->path, "s/0000000000000009-0000000000000002.snap");
}

TEST(SnapshotFile, GivesBackAllRowsAndThePoint) {
  MemoryFileSystem files;
  MemoryEngine engine;
  fill(engine, 3000);
  const auto view = engine.snapshot();
  const Rows rows = engine.rows();
  fill(engine, 10, 2);  // not in the view
  const auto info = write_snapshot(files, "s", kPoint, *view);
  ASSERT_TRUE(info.is_ok()) << info.status();
  EXPECT_EQ(info->rows, rows.size());
  MemoryEngine other;
  const auto loaded = load_snapshot(files, info->path, other, 10'000);
  ASSERT_TRUE(loaded.is_ok()) << loaded.status();
  EXPECT_EQ(loaded->point, kPoint);
  EXPECT_EQ(other.persisted(), rows);
}

TEST(SnapshotFile, EmptyStateIsASnapshotToo) {
  MemoryFileSystem files;
  const auto info = write_snapshot(files, "s", kPoint, MemoryEngine());
  ASSERT_TRUE(info.is_ok()) << info.status();
  EXPECT_EQ(info->rows, 0u);
}

TEST(SnapshotFile, EveryFlippedBitAndEveryCutIsDetected) {
  MemoryFileSystem files;
  MemoryEngine engine;
  WriteBatch batch;
  for (int i = 0; i < 12; ++i) batch.put("key" + std::to_string(i), std::string(20, 'v'));
  ASSERT_TRUE(engine.write(batch).is_ok());
  const std::string path = write_snapshot(files, "s", kPoint, engine)->path;
  const std::string whole = files.contents(path);
  for (size_t bit = 0; bit < whole.size() * 8; ++bit) {
    std::string damaged = whole;
    damaged[bit / 8] = static_cast<char>(damaged[bit / 8] ^ (1 << (bit % 8)));
    files.set_contents(path, damaged);
    ASSERT_FALSE(verify_snapshot(files, path).is_ok()) << "bit " << bit;
  }
  for (size_t size = 0; size < whole.size(); ++size) {
    files.set_contents(path, whole.substr(0, size));
    ASSERT_EQ(verify_snapshot(files, path).status().code(), Code::kDataLoss) << "cut at " << size;
  }
  files.set_contents(path, whole + "x");
  EXPECT_EQ(verify_snapshot(files, path).status().code(), Code::kDataLoss);
}

TEST(SavedSnapshot, IsReadAsTheDumpThatItBeginsWithAndEveryDamageIsDetected) {
  MemoryFileSystem files;
  MemoryEngine engine;
  fill(engine, 20);
  const auto dump = write_snapshot(files, "s", kPoint, engine);
  std::string whole = files.contents(dump->path);
  whole.resize((whole.size() + kSnapshotPadBytes - 1) / kSnapshotPadBytes * kSnapshotPadBytes);
  std::string digest(kSnapshotDigestBytes, '\0');
  EVP_Digest(whole.data(), whole.size(), reinterpret_cast<unsigned char*>(digest.data()), nullptr, EVP_sha256(), nullptr);
  whole += digest;
  files.set_contents("saved", whole);
  const auto bytes = check_saved_snapshot(files, "saved");
  ASSERT_TRUE(bytes.is_ok()) << bytes.status();
  EXPECT_EQ(*bytes, dump->bytes);
  MemoryEngine other;
  const auto loaded = load_snapshot(files, "saved", other, kLoadBatchBytes, *bytes);
  ASSERT_TRUE(loaded.is_ok()) << loaded.status();
  EXPECT_EQ(loaded->point, kPoint);
  EXPECT_EQ(other.persisted(), engine.rows());
  for (size_t at = 0; at < whole.size(); at += 997) {
    std::string damaged = whole;
    damaged[at] = static_cast<char>(damaged[at] ^ 1);
    files.set_contents("saved", damaged);
    ASSERT_EQ(check_saved_snapshot(files, "saved").status().code(), Code::kDataLoss) << "byte " << at;
    files.set_contents("saved", whole.substr(0, at));
    ASSERT_EQ(check_saved_snapshot(files, "saved").status().code(), Code::kDataLoss) << "cut at " << at;
  }
  EXPECT_EQ(check_saved_snapshot(files, "none").status().code(), Code::kFailedPrecondition);
}

TEST(SnapshotFile, UnknownVersionIsRefusedByName) {
  MemoryFileSystem files;
  const std::string path = write_snapshot(files, "s", kPoint, MemoryEngine())->path;
  std::string data = files.contents(path);
  data[8] = 9;
  files.set_contents(path, data);
  EXPECT_EQ(verify_snapshot(files, path).status().code(), Code::kFailedPrecondition);
  EXPECT_THAT(verify_snapshot(files, path).status().message(), HasSubstr("version 9"));
}

TEST(SnapshotFile, FullDiskIsAStatusAndIsNotLeftFull) {
  MemoryFileSystem files;
  MemoryEngine engine;
  fill(engine, 100);
  files.set_capacity(10'000);
  EXPECT_EQ(write_snapshot(files, "s", kPoint, engine).status().code(), Code::kResourceExhausted);
  EXPECT_TRUE(files.list("s")->empty());
  EXPECT_EQ(files.used_bytes(), 0u);
}

TEST(SnapshotFile, LeavesRoomForTheLog) {
  MemoryFileSystem files;
  MemoryEngine engine;
  const std::string value(1 << 20, 'v');
  WriteBatch batch;
  for (int i = 0; i < 64; ++i) batch.put("k" + std::to_string(i), value);
  ASSERT_TRUE(engine.write(batch).is_ok());
  // The whole of it would fit, but only in the reserve.
  files.set_capacity(100 << 20);
  const Status refused = write_snapshot(files, "s", kPoint, engine).status();
  EXPECT_EQ(refused.code(), Code::kResourceExhausted);
  EXPECT_THAT(refused.message(), HasSubstr("42 MB of them are kept for the log"));
  EXPECT_EQ(files.used_bytes(), 0u);
  files.set_capacity(105 << 20);
  EXPECT_TRUE(write_snapshot(files, "s", kPoint, engine).is_ok());
}

TEST(SnapshotFile, WhatACrashLeftIsRemovedWithItsFolder) {
  MemoryFileSystem files;
  MemoryEngine engine;
  fill(engine, 10);
  ASSERT_TRUE(write_snapshot(files, "s", kPoint, engine).is_ok());
  const uint64_t used = files.used_bytes();
  // As `snapshot save` makes them, one folder for each client.
  const std::string saved = "s/save-1" + std::string(kUnfinishedSuffix);
  ASSERT_TRUE(files.create_directories(saved).is_ok());
  ASSERT_TRUE(write_snapshot(files, saved, kPoint, engine).is_ok());
  ASSERT_TRUE(remove_unfinished_snapshots(files, "s").is_ok());
  EXPECT_EQ(files.used_bytes(), used);
  EXPECT_EQ(list_snapshots(files, "s")->size(), 1u);
}

TEST(SnapshotFile, PowerCutAtAnyStepLeavesAWholeFileOrNone) {
  MemoryEngine engine;
  fill(engine, 300);
  bool finished = false;
  for (uint64_t step = 1; !finished; ++step) {
    for (uint64_t seed = 0; seed < 8; ++seed) {
      MemoryFileSystem files;
      files.halt_at(step);
      finished = write_snapshot(files, "s", kPoint, engine).is_ok();
      files.crash(seed);
      const auto paths = list_snapshots(files, "s");
      ASSERT_TRUE(paths.is_ok());
      if (finished) {
        ASSERT_EQ(paths->size(), 1u);
      }
      for (const auto& path : *paths)
        ASSERT_TRUE(verify_snapshot(files, path).is_ok()) << step << '/' << seed;
    }
  }
}

TEST(SnapshotFile, OldOnesAreRemovedNewerOnesStay) {
  MemoryFileSystem files;
  for (uint64_t index : {5, 300, 40}) {
    ASSERT_TRUE(write_snapshot(files, "s", {Term(1), Index(index), ""}, MemoryEngine()).is_ok());
  }
  ASSERT_TRUE(remove_snapshots(files, "s", Index(40)).is_ok());
  EXPECT_THAT(*list_snapshots(files, "s"), ElementsAre(snapshot_path("s", Index(300), Term(1))));
}

// ---- transfer ---------------------------------------------------------------------------------------------

class SnapshotTransfer : public ::testing::Test {
 protected:
  SnapshotTransfer() {
    fill(engine_, 500);
    path_ = write_snapshot(files_, "s", kPoint, engine_)->path;
    reader_ = std::move(SnapshotReader::open(files_, path_)).value();
  }
  MemoryFileSystem files_;
  MemoryEngine engine_;
  std::string path_;
  std::unique_ptr<SnapshotReader> reader_;
};

TEST_F(SnapshotTransfer, PiecesMakeTheWholeAndRetriesChangeNothing) {
  EXPECT_EQ(reader_->point(), kPoint);
  auto receiver = std::move(SnapshotReceiver::begin(files_, "r", kPoint)).value();
  while (receiver->received() < reader_->bytes()) {
    const auto piece = reader_->read(receiver->received(), 10'007);
    ASSERT_TRUE(piece.is_ok());
    const uint64_t offset = receiver->received();
    ASSERT_TRUE(receiver->append(offset, piece->data.view()).is_ok());
    ASSERT_TRUE(receiver->append(offset, piece->data.view()).is_ok()) << "sent again";
    EXPECT_EQ(piece->last, receiver->received() == reader_->bytes());
  }
  EXPECT_EQ(reader_->read(reader_->bytes(), 1).status().code(), Code::kOutOfRange);
  const auto info = receiver->finish();
  ASSERT_TRUE(info.is_ok()) << info.status();
  EXPECT_EQ(files_.contents(info->path), files_.contents(path_));
  EXPECT_EQ(info->path, snapshot_path("r", Index(9), Term(2)));
}

TEST_F(SnapshotTransfer, AGapIsRefusedAndTellsWhereToGoOn) {
  auto receiver = std::move(SnapshotReceiver::begin(files_, "r", kPoint)).value();
  ASSERT_TRUE(receiver->append(0, "abc").is_ok());
  EXPECT_EQ(receiver->append(5, "x").code(), Code::kOutOfRange);
  ASSERT_TRUE(receiver->append(1, "bcdef").is_ok()) << "an overlap adds what is new";
  EXPECT_EQ(receiver->received(), 6u);
}

TEST_F(SnapshotTransfer, DamagedOrForeignContentIsNeverInstalled) {
  const std::string whole = read_all(*reader_, 1 << 20);
  std::string damaged = whole;
  damaged[damaged.size() / 2] ^= 4;
  auto receiver = std::move(SnapshotReceiver::begin(files_, "r", kPoint)).value();
  EXPECT_EQ(receiver->append(0, damaged).code(), Code::kDataLoss);
  receiver = std::move(SnapshotReceiver::begin(files_, "r", kPoint)).value();
  ASSERT_TRUE(receiver->append(0, std::string_view(whole).substr(0, whole.size() - 1)).is_ok());
  EXPECT_EQ(receiver->finish().status().code(), Code::kDataLoss) << "its last byte is missing";
  receiver = std::move(SnapshotReceiver::begin(files_, "r", kPoint)).value();
  ASSERT_TRUE(receiver->append(0, whole).is_ok());
  EXPECT_TRUE(receiver->finish().is_ok());

  receiver = std::move(SnapshotReceiver::begin(files_, "other", {Term(2), Index(10), ""})).value();
  ASSERT_TRUE(receiver->append(0, whole).is_ok());
  EXPECT_EQ(receiver->finish().status().code(), Code::kDataLoss);
  EXPECT_TRUE(list_snapshots(files_, "other")->empty());
}

TEST_F(SnapshotTransfer, PowerCutAtAnyStepLeavesAWholeReceivedFileOrNone) {
  const std::string whole = files_.contents(path_);
  const auto receive = [&](MemoryFileSystem& files) {
    auto receiver = SnapshotReceiver::begin(files, "r", kPoint);
    if (!receiver.is_ok()) return false;
    for (size_t at = 0; at < whole.size(); at += 20'000) {
      if (!(*receiver)->append(at, std::string_view(whole).substr(at, 20'000)).is_ok()) return false;
    }
    return (*receiver)->finish().is_ok();
  };
  bool finished = false;
  for (uint64_t step = 1; !finished; ++step) {
    for (uint64_t seed = 0; seed < 12; ++seed) {
      MemoryFileSystem files;
      files.halt_at(step);
      finished = receive(files);
      files.crash(step * 100 + seed);
      const auto paths = list_snapshots(files, "r");
      ASSERT_TRUE(paths.is_ok());
      if (finished) {
        ASSERT_EQ(paths->size(), 1u) << "what finish() reported stays";
      }
      for (const auto& path : *paths) ASSERT_TRUE(verify_snapshot(files, path).is_ok()) << step << '/' << seed;
    }
  }
}

// ---- installing -------------------------------------------------------------------------------------------

TEST(StateDirectory, BeginsEmptyAndIsFoundAgain) {
  MemoryFileSystem files;
  auto state = StateDirectory::open(files, "data");
  ASSERT_TRUE(state.is_ok()) << state.status();
  EXPECT_EQ(state->current().path, "data/state-0-0");
  EXPECT_EQ(state->current().point, SnapshotPoint());
  const auto path = state->prepare(kPoint);
  ASSERT_TRUE(path.is_ok());
  EXPECT_EQ(*path, "data/state-9-2");
  ASSERT_TRUE(state->switch_to(kPoint).is_ok());
  ASSERT_TRUE(*files.exists("data/state-0-0"));
  state = StateDirectory::open(files, "data");
  ASSERT_TRUE(state.is_ok()) << state.status();
  EXPECT_EQ(state->current().path, "data/state-9-2");
  EXPECT_EQ(state->current().point, kPoint);
  EXPECT_FALSE(*files.exists("data/state-0-0")) << "left-overs go";
  EXPECT_EQ(state->prepare(kPoint).status().code(), Code::kAlreadyExists);
}

TEST(StateDirectory, SurvivesAKillDuringASwitchAndThenAPowerLoss) {
  for (uint64_t seed = 0; seed < 80; ++seed) {
    MemoryFileSystem files;
    auto state = StateDirectory::open(files, "data");
    ASSERT_TRUE(state->prepare(kPoint).is_ok());
    files.halt_at(1 + seed % 8);
    (void)state->switch_to(kPoint);
    files.kill_process();
    const SnapshotPoint found = StateDirectory::open(files, "data")->current().point;
    files.crash(seed);
    state = StateDirectory::open(files, "data");
    ASSERT_TRUE(state.is_ok()) << state.status();
    EXPECT_EQ(state->current().point, found);
  }
}

TEST(StateDirectory, DamagedPointerAndMissingStateAreDataLoss) {
  MemoryFileSystem files;
  ASSERT_TRUE(StateDirectory::open(files, "data").is_ok());
  const std::string pointer = files.contents("data/CURRENT_STATE");
  for (size_t bit = 0; bit < pointer.size() * 8; ++bit) {
    std::string damaged = pointer;
    damaged[bit / 8] = static_cast<char>(damaged[bit / 8] ^ (1 << (bit % 8)));
    files.set_contents("data/CURRENT_STATE", damaged);
    ASSERT_FALSE(StateDirectory::open(files, "data").is_ok()) << bit;
  }
  files.set_contents("data/CURRENT_STATE", pointer);
  ASSERT_TRUE(files.remove_all("data/state-0-0").is_ok());
  const auto state = StateDirectory::open(files, "data");
  EXPECT_EQ(state.status().code(), Code::kDataLoss);
  EXPECT_THAT(state.status().message(), HasSubstr("state-0-0"));
}

}  // namespace
}  // namespace rallypoint::storage
