#include "storage/fs/disk_budget.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "raft/base/known_texts.h"
#include "raft/base/reason.h"
#include "storage/fs/memory_file_system.h"

namespace rallypoint::storage {
namespace {

TEST(DiskBudget, ADiskWithoutASizeIsUnknownAndHasRoom) {
  MemoryFileSystem files;
  files.set_capacity(0);
  const DiskBudget budget = DiskBudget::of(files, "data");
  EXPECT_FALSE(budget.is_known());
  EXPECT_FALSE(budget.is_short());
  EXPECT_EQ(budget.check(DiskUse::kDeferrable, "a backup", uint64_t{1} << 40), Status::ok());
}

TEST(DiskBudget, APathThatDoesNotExistYetHasTheDiskOfItsParent) {
  EXPECT_EQ(DiskBudget::of("not/made/yet").total_bytes, DiskBudget::of(".").total_bytes);
}

TEST(DiskBudget, OnlyEssentialWorkUsesTheReserve) {
  const DiskBudget budget{.total_bytes = 200 << 20, .free_bytes = 60 << 20};
  EXPECT_EQ(budget.room(DiskUse::kDeferrable), 20U << 20);
  EXPECT_EQ(budget.room(DiskUse::kEssential), 58U << 20);
  const Status refused = budget.check(DiskUse::kDeferrable, "a backup", 21 << 20);
  EXPECT_TRUE(is_lack_of_room(refused));
  EXPECT_THAT(refused.message(),
              testing::StartsWith("a backup needs at least 23 MB, but only 62 MB are free"));
  EXPECT_EQ(budget.check(DiskUse::kDeferrable, "a backup", 21 << 20, /*written=*/1 << 20), Status::ok());
  EXPECT_EQ(budget.check(DiskUse::kEssential, "a snapshot", 58 << 20), Status::ok());
}

TEST(DiskBudget, ASmallStateCanBeSavedFromAFullDisk) {
  const DiskBudget budget{.total_bytes = 200 << 20, .free_bytes = 10 << 20};
  EXPECT_EQ(budget.check(DiskUse::kDeferrable, "a backup", 1 << 20), Status::ok());
  EXPECT_FALSE(budget.check(DiskUse::kDeferrable, "a backup", 5 << 20).is_ok());
}

TEST(DiskBudget, HeldRoomCountsAsFreeAndHasASmallReserve) {
  MemoryFileSystem files;
  files.set_capacity(uint64_t{2} << 30);
  const auto file = files.open("spare", FileSystem::Mode::kCreate);
  ASSERT_TRUE(file.is_ok() && (*file)->truncate(1 << 20).is_ok());
  const DiskBudget usual = DiskBudget::of(files, "data");
  DiskBudget::hold_room_in("spare");
  const DiskBudget held = DiskBudget::of(files, "data");
  DiskBudget::hold_room_in("");
  EXPECT_EQ(held.free_bytes, usual.free_bytes + (1 << 20));
  EXPECT_EQ(held.reserve_bytes(), 8U << 20);
  EXPECT_EQ(DiskBudget{held.nominal_bytes()}.reserve_bytes(), 8U << 20) << "as other members compute it";
}

TEST(DiskBudget, ReleasedClientsRecognizeItsSentence) {
  const std::string text = DiskBudget{200 << 20, 10 << 20}.describe_need("/data", 36 << 20);
  EXPECT_EQ(text, "the disk of /data is full: 10 MB are free, and it needs 38 MB");
  EXPECT_EQ(known_texts::condition(text), Reason::kDiskFull);
}

}  // namespace
}  // namespace rallypoint::storage
