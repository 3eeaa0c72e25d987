#include "storage/wal/next_segment.h"

#include <gtest/gtest.h>

#include "storage/fs/memory_file_system.h"
#include "tests/storage/wal/wal_support.h"

namespace rallypoint::storage {
namespace {

class NextSegmentTest : public testing::Test {
 protected:
  NextSegmentTest() {
    EXPECT_TRUE(files_.create_directories("wal").is_ok());
    next_.begin_with(7);
  }
  uint64_t prepare_and_take_bytes() {
    while (next_.step().value()) continue;
    return next_.take(kTestDirectory, 0)->bytes();
  }

  MemoryFileSystem files_;
  WalOptions options_ = small_segments();
  NextSegment next_{files_, "wal", options_};
};

TEST_F(NextSegmentTest, BulkyFramesEndTheZerosOfAFileThatWasBegun) {
  ASSERT_TRUE(next_.step().value());
  ASSERT_TRUE(next_.step().value());
  next_.set_bulky(true);
  EXPECT_EQ(prepare_and_take_bytes(), 2 * options_.prepare_step_bytes);
  next_.set_bulky(false);
  EXPECT_EQ(prepare_and_take_bytes(), options_.segment_bytes);
}

TEST_F(NextSegmentTest, TheLogGetsNoFileWhoseSyncHasFailed) {
  files_.fail_syncs(Status::resource_exhausted("the disk is full"));
  ASSERT_FALSE(next_.step().is_ok());
  files_.fail_syncs(Status::ok());
  EXPECT_FALSE(next_.take(kTestDirectory, 0).is_ok());
}

}  // namespace
}  // namespace rallypoint::storage
