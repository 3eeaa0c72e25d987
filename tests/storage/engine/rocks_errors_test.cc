#include "storage/engine/rocks_errors.h"

#include <gtest/gtest.h>

namespace rallypoint::storage {
namespace {

TEST(RocksErrors, EachErrorHasOneMeaning) {
  using Rocks = rocksdb::Status;
  EXPECT_EQ(classify(Rocks::OK()), RocksError::kNone);
  EXPECT_EQ(classify(Rocks::TryAgain("Writes have been stopped")), RocksError::kTransient);
  EXPECT_EQ(classify(Rocks::Incomplete("Write stall")), RocksError::kTransient);
  EXPECT_EQ(classify(Rocks::NoSpace("9.sst")), RocksError::kNoRoom);
  EXPECT_EQ(classify(Rocks::IOError("9.sst", "Disk quota exceeded")), RocksError::kNoRoom);
  EXPECT_EQ(classify(Rocks::IOError("9.sst", "Input/output error")), RocksError::kDevice);
  EXPECT_EQ(classify(Rocks::Corruption("block checksum mismatch")), RocksError::kDamage);
  EXPECT_EQ(classify(Rocks::PathNotFound("9.blob")), RocksError::kDamage);
  EXPECT_EQ(classify(Rocks::IOError("9.sst", "Permission denied")), RocksError::kOther);
}

}  // namespace
}  // namespace rallypoint::storage
