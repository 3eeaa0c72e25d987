#include "storage/engine/early_flush.h"

#include <gtest/gtest.h>

#include <set>

namespace rallypoint::storage {
namespace {

/// The flushes during 1 GiB of writes, each as the bytes that were written before it.
std::set<uint64_t> early_flushes(uint64_t seed) {
  EarlyFlush rule(32 << 20, seed);
  std::set<uint64_t> flushes;
  for (uint64_t written = 0, flushed = 0; written < 1 << 30; written += 256 << 10)
    if (rule.take_due({.unflushed_bytes = written - flushed})) flushes.insert(flushed = written);
  return flushes;
}

TEST(EarlyFlush, MembersFlushSmallPiecesAndSeldomTogether) {
  const std::set<uint64_t> one = early_flushes(1), other = early_flushes(2);
  EXPECT_GT(one.size(), 128U);
  EXPECT_LT(one.size(), 256U);
  EXPECT_LT(std::ranges::count_if(one, [&](uint64_t at) { return other.contains(at); }), 25);
}

TEST(EarlyFlush, OnlyALargeAndQuickFlushShowsAFastDisk) {
  EXPECT_EQ(shows_fast_disk(5'000'000, Duration::millis(100)), true);
  EXPECT_EQ(shows_fast_disk(100'000, Duration::millis(1)), std::nullopt);
  EXPECT_EQ(shows_fast_disk(100'000, Duration::millis(100)), std::nullopt);
  EXPECT_EQ(shows_fast_disk(30'000'000, Duration::seconds(2)), std::nullopt);
  EXPECT_EQ(shows_fast_disk(30'000'000, Duration::seconds(4)), false);
  EXPECT_EQ(shows_fast_disk(1'000'000, Duration::millis(500)), false);
}

TEST(EarlyFlush, SlowDisksHeavyLoadAndLargeDataGetWholeMemtables) {
  EarlyFlush rule(32 << 20, 1);
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20, .is_behind = true}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20, .may_disk_be_slow = true}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 20 << 20}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20, .file_bytes = uint64_t{30} << 30}));
  EXPECT_TRUE(rule.take_due({.unflushed_bytes = 10 << 20}));
}

}  // namespace
}  // namespace rallypoint::storage
