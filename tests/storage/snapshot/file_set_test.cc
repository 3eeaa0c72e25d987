#include "storage/snapshot/file_set.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <filesystem>
#include <map>

#include "raft/base/byte_order.h"
#include "raft/base/crc32c.h"
#include "storage/engine/rocks_engine.h"
#include "storage/fs/memory_file_system.h"
#include "storage/fs/posix_file_system.h"
#include "storage/snapshot/snapshot_transfer.h"
#include "storage/snapshot/state_directory.h"

namespace rallypoint::storage {
namespace {

Status write_file_set(MemoryFileSystem& files, std::string_view stream, size_t piece_bytes) {
  RALLY_RETURN_IF_ERROR(files.remove_all("to"));
  RALLY_RETURN_IF_ERROR(files.create_directories("to"));
  FileSetWriter writer(files, "to");
  for (size_t at = 0; at < stream.size(); at += piece_bytes)
    RALLY_RETURN_IF_ERROR(writer.append(stream.substr(at, piece_bytes)));
  return writer.finish();
}

TEST(FileSet, ArrivesInPiecesOfAnySizeAndOnlyAsAWhole) {
  const std::map<std::string, std::string> contents = {
      {"0.log", ""}, {"1.sst", std::string(100, 's')}, {"2.log", ""}, {"CURRENT", "x"}, {"LOCK", ""}};
  MemoryFileSystem files;
  ASSERT_TRUE(files.create_directories("from").is_ok());
  for (const auto& [name, content] : contents)
    ASSERT_TRUE(files.open("from/" + name, FileSystem::Mode::kCreate).value()->write_at(0, content).is_ok());
  const FileSetReader reader = FileSetReader::open(files, "from").value();
  std::string stream;
  for (const size_t piece_bytes : {1, 7, 64, 1000}) {
    for (stream.clear(); stream.size() < reader.bytes();)
      stream += reader.read(stream.size(), piece_bytes).value();
    ASSERT_TRUE(write_file_set(files, stream, piece_bytes).is_ok());
    EXPECT_EQ(files.list("to").value(), files.list("from").value());
    for (const auto& [name, content] : contents) EXPECT_EQ(files.contents("to/" + name), content);
  }
  for (size_t bytes = 0; bytes < stream.size(); ++bytes)
    EXPECT_EQ(write_file_set(files, stream.substr(0, bytes), 50).code(), Code::kDataLoss) << bytes;
  EXPECT_EQ(write_file_set(files, stream + "x", 50).code(), Code::kDataLoss);
  stream[stream.find("1.sst")] ^= 2;
  EXPECT_EQ(write_file_set(files, stream, 50).code(), Code::kDataLoss);
}

TEST(FileSet, NoNameLeadsOutOfTheFolder) {
  for (const std::string name : {"../identity", "a/b", "..", ""}) {
    std::string stream(kFileSetMagic);
    append_little_endian(stream, static_cast<uint32_t>(12 + name.size()));
    append_little_endian(stream, static_cast<uint32_t>(name.size()));
    append_little_endian(stream, uint64_t{0});
    stream += name;
    append_little_endian(stream, crc32c(0, stream));
    MemoryFileSystem files;
    EXPECT_EQ(write_file_set(files, stream, 1000).code(), Code::kDataLoss) << name;
  }
}

class EngineFiles : public testing::Test {
 protected:
  void SetUp() override {
    ASSERT_NE(::mkdtemp(root.data()), nullptr);
    const auto engine = RocksEngine::open(root + "/leader").value();
    WriteBatch batch;
    batch.put("large", large);
    ASSERT_TRUE(engine->write(batch).is_ok());
    ASSERT_EQ(engine->link_files(root + "/copy"), Status::ok());
    ASSERT_EQ(RocksEngine::open_read_only(root + "/copy").value()->get("large").value(), large);
    batch.erase("large");
    ASSERT_TRUE(engine->write(batch).is_ok());
    ASSERT_TRUE(engine->defragment([] { return false; }).is_ok());

    const auto reader = SnapshotReader::open_folder(files, root + "/copy", point).value();
    const auto receiver = SnapshotReceiver::begin(files, open().snapshots(), point).value();
    while (receiver->received() < reader->bytes()) {
      const Bytes piece = reader->read(receiver->received(), 5000).value().data;
      ASSERT_TRUE(receiver->append(receiver->received(), piece.view()).is_ok());
    }
    ASSERT_TRUE(receiver->finish().is_ok());
  }
  void TearDown() override { std::filesystem::remove_all(root); }
  StateDirectory open() { return StateDirectory::open(files, root + "/follower").value(); }

  std::string root = testing::TempDir() + "engine-files-XXXXXX";
  PosixFileSystem files;
  const SnapshotPoint point{Term(2), Index(9), "members"};
  const std::string large = std::string(20'000, 'v');
};

TEST_F(EngineFiles, BecomeTheState) {
  EXPECT_EQ(open().install(point, open_rocks_engine).value()->get("large").value(), large);
  EXPECT_EQ(open().current().point, point);
  EXPECT_TRUE(files.list(open().snapshots()).value().empty());
}

TEST_F(EngineFiles, AStartEndsAnInstallThatWasInterrupted) {
  ASSERT_TRUE(open().switch_to(point).is_ok());
  EXPECT_EQ(open_rocks_engine(open().current().path).value()->get("large").value(), large);
}

TEST_F(EngineFiles, GoLikeOtherSnapshots) {
  const std::string snapshots = open().snapshots();
  ASSERT_TRUE(remove_snapshots(files, snapshots, Index(8)).is_ok());
  EXPECT_EQ(files.list(snapshots).value().size(), 1U);
  ASSERT_TRUE(remove_snapshots(files, snapshots, Index(9)).is_ok());
  EXPECT_TRUE(files.list(snapshots).value().empty());
}

}  // namespace
}  // namespace rallypoint::storage
