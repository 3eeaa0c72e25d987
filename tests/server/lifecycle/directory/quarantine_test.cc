// server/lifecycle/directory/quarantine.h, on a real directory.
#include "server/lifecycle/directory/quarantine.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

class Quarantine : public testing::Test {
 protected:
  Quarantine() {
    std::string name = (std::filesystem::temp_directory_path() / "rallypoint-quarantine-XXXXXX").string();
    RALLY_CHECK(mkdtemp(name.data()) != nullptr);
    dir_ = name;
    write("identity", "me");
    write("wal/1", "entries");
    write("state/rows", "rows");
    write("crashes", "notes");
    write("LOCK", "");
  }
  ~Quarantine() override { std::filesystem::remove_all(dir_); }
  void write(const std::string& name, const std::string& text) {
    std::filesystem::create_directories((dir_ / name).parent_path());
    std::ofstream(dir_ / name) << text;
  }
  std::string read(const std::filesystem::path& path) {
    std::ifstream in(path);
    return {std::istreambuf_iterator<char>(in), {}};
  }
  Status leave_note(const std::string& reason) {
    pb::WayBack cluster;
    cluster.set_cluster_id(7);
    cluster.set_member_id(3);
    cluster.mutable_info()->add_members()->set_name("other");
    return leave_quarantine_note(fs_, dir_.string(), reason, cluster);
  }
  std::string aside() {
    auto moved = put_quarantined_aside(fs_, dir_.string());
    EXPECT_TRUE(moved.is_ok()) << moved.status();
    return moved.is_ok() && *moved ? (*moved)->now_in : "";
  }
  std::filesystem::path dir_;
  struct : storage::PosixFileSystem {
    Result<Space> space(const std::string& path) override {
      return disk ? Result<Space>(*disk) : PosixFileSystem::space(path);
    }
    /// The removal of this copy ends after its note.
    Status remove_all(const std::string& path) override {
      if (path != crashes_in) return PosixFileSystem::remove_all(path);
      std::filesystem::remove(path + "/DIVERGED");
      return Status::internal("the power is lost");
    }
    std::optional<Space> disk;
    std::string crashes_in;
  } fs_;
};

TEST_F(Quarantine, WithoutANoteNothingMoves) {
  EXPECT_EQ(aside(), "");
  EXPECT_EQ(read(dir_ / "wal/1"), "entries");
}

TEST_F(Quarantine, AllOfTheMemberIsPutAsideWithTheReason) {
  ASSERT_TRUE(leave_note("differs at 7").is_ok());
  const std::filesystem::path moved = aside();
  EXPECT_EQ(moved, dir_ / "diverged-1");
  EXPECT_EQ(read(moved / "DIVERGED"), "differs at 7\n");
  EXPECT_EQ(read(moved / "identity"), "me");
  EXPECT_EQ(read(moved / "wal/1"), "entries");
  EXPECT_EQ(read(moved / "state/rows"), "rows");
  EXPECT_EQ(read(moved / "crashes"), "notes") << "else the member would leave out a step again that the others take";
  EXPECT_FALSE(std::filesystem::exists(dir_ / "crashes"));
  EXPECT_FALSE(std::filesystem::exists(dir_ / "identity"));
  EXPECT_TRUE(std::filesystem::exists(dir_ / "LOCK")) << "held by this process";
  EXPECT_EQ(aside(), "") << "once is enough";
}

TEST_F(Quarantine, OnlyTheNewestCopyIsKept) {
  write("diverged-of-mine/notes", "not the member's");
  for (int time = 1; time <= 12; ++time) {
    write("identity", "me " + std::to_string(time));
    write("wal/1", "entries");
    ASSERT_TRUE(leave_note("again").is_ok());
    const std::filesystem::path copy = dir_ / ("diverged-" + std::to_string(time));
    EXPECT_EQ(aside(), copy.string());
    EXPECT_EQ(read(copy / "identity"), "me " + std::to_string(time));
    EXPECT_FALSE(std::filesystem::exists(dir_ / ("diverged-" + std::to_string(time - 1))));
  }
  EXPECT_EQ(read(dir_ / "diverged-of-mine/notes"), "not the member's");
}

TEST_F(Quarantine, ACrashInTheRemovalOfAnOlderCopyDoesNotStopTheNextStart) {
  ASSERT_TRUE(leave_note("first").is_ok());
  fs_.crashes_in = aside();
  write("wal/1", "newer entries");
  ASSERT_TRUE(leave_note("second").is_ok());
  EXPECT_FALSE(put_quarantined_aside(fs_, dir_.string()).is_ok());
  fs_.crashes_in.clear();
  EXPECT_EQ(read(aside() + "/wal/1"), "newer entries");
}

TEST_F(Quarantine, NoCopyIsKeptThatTheClustersDataWouldNotFitBeside) {
  ASSERT_TRUE(leave_note("one").is_ok());
  ASSERT_NE(aside(), "");
  write("identity", "me again");
  write("wal/1", std::string(600, 'x'));
  write("state/rows", std::string(400, 'x'));
  ASSERT_TRUE(leave_note("two").is_ok());
  fs_.disk = {.free_bytes = 3665, .total_bytes = 10'000};
  const auto done = put_quarantined_aside(fs_, dir_.string());
  ASSERT_TRUE(done.is_ok() && done->has_value()) << done.status();
  EXPECT_EQ((*done)->now_in, "");
  EXPECT_EQ((*done)->bytes, 1000u);
  EXPECT_EQ((*done)->reason, "two");
  for (const char* gone : {"identity", "wal", "state", "DIVERGED", "diverged-1", "diverged-2"}) EXPECT_FALSE(std::filesystem::exists(dir_ / gone)) << gone;
  EXPECT_TRUE(way_back(fs_, dir_.string())->has_value()) << "it still knows its cluster";

  write("wal/1", std::string(1000, 'x'));
  ASSERT_TRUE(leave_note("three").is_ok());
  fs_.disk->free_bytes = 3666;
  EXPECT_NE(aside(), "") << "just enough";
}

TEST_F(Quarantine, WhatACrashLeftHalfDoneIsFinished) {
  ASSERT_TRUE(leave_note("x").is_ok());
  std::filesystem::create_directories(dir_ / "diverged-1");
  std::filesystem::rename(dir_ / "identity", dir_ / "diverged-1/identity");
  EXPECT_EQ(aside(), (dir_ / "diverged-1").string());
  EXPECT_EQ(read(dir_ / "diverged-1/identity"), "me") << "nothing of it is lost";
  EXPECT_EQ(read(dir_ / "diverged-1/wal/1"), "entries");
}

TEST_F(Quarantine, WhatMayBeTheLastCopyOutlastsAFullDiskAndLaterCopies) {
  fs_.disk = storage::FileSystem::Space{.free_bytes = 0, .total_bytes = 10'000};
  ASSERT_TRUE(leave_note("x").is_ok());
  ASSERT_TRUE(put_quarantined_aside(fs_, dir_.string(), true).is_ok());
  write("wal/1", "later entries");
  ASSERT_TRUE(leave_note("y").is_ok());
  EXPECT_EQ(aside(), "");
  EXPECT_EQ(read(dir_ / "retired-1/wal/1"), "entries");
}

TEST_F(Quarantine, TheLastCopyIsAlsoKeptAfterACrashInTheMiddle) {
  fs_.disk = storage::FileSystem::Space{.free_bytes = 0, .total_bytes = 10'000};
  ASSERT_TRUE(leave_note("x").is_ok());
  std::filesystem::create_directories(dir_ / "retired-1");
  std::filesystem::rename(dir_ / "identity", dir_ / "retired-1/identity");
  EXPECT_EQ(aside(), (dir_ / "retired-1").string());
  EXPECT_EQ(read(dir_ / "retired-1/wal/1"), "entries");
}

TEST_F(Quarantine, TheMemberKnowsWhereItBelongsUntilItHasANewIdentity) {
  EXPECT_FALSE(way_back(fs_, dir_.string())->has_value());
  ASSERT_TRUE(leave_note("x").is_ok());
  aside();
  for (int starts = 0; starts < 2; ++starts) {  // the first was cut short
    const auto back = way_back(fs_, dir_.string());
    ASSERT_TRUE(back.is_ok() && back->has_value()) << back.status();
    EXPECT_EQ((*back)->cluster_id(), 7u);
    EXPECT_EQ((*back)->member_id(), 3u);
    EXPECT_EQ((*back)->info().members(0).name(), "other");
  }
  ASSERT_TRUE(forget_way_back(fs_, dir_.string()).is_ok());
  EXPECT_FALSE(way_back(fs_, dir_.string())->has_value());
  ASSERT_TRUE(forget_way_back(fs_, dir_.string()).is_ok());
}

}  // namespace
}  // namespace rallypoint::server
