#include "storage/engine/early_flush.h"

#include <gtest/gtest.h>

#include <set>

namespace rallypoint::storage {
namespace {

/// The flushes during 1 GiB of writes, each as the bytes that were written before it.
std::set<uint64_t> early_flushes(uint64_t seed) {
  EarlyFlush rule(32 << 20, seed);
  rule.on_flushed({});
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

TEST(EarlyFlush, ASlowTrialEndsThemUntilTheNextMemtable) {
  EarlyFlush rule(32 << 20, 1);
  EXPECT_TRUE(rule.take_due({.unflushed_bytes = 1 << 20}));
  rule.on_flushed(Duration::millis(500));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 30 << 20}));
  EXPECT_TRUE(rule.take_due({.unflushed_bytes = 1 << 20}));
}

TEST(EarlyFlush, SlowDisksHeavyLoadAndLargeDataGetWholeMemtables) {
  EarlyFlush rule(32 << 20, 1);
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20, .is_behind = true}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 20 << 20}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20, .file_bytes = uint64_t{30} << 30}));
  EXPECT_TRUE(rule.take_due({.unflushed_bytes = 10 << 20}));
}

}  // namespace
}  // namespace rallypoint::storage
