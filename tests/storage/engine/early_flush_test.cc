#include "storage/engine/early_flush.h"

#include <gtest/gtest.h>

#include <set>

namespace rallypoint::storage {
namespace {

Instant after_millis(int64_t millis) {
  return Instant() + Duration::millis(millis);
}

/// A rule that has seen the flush of a full memtable, which ended at the time 0.
EarlyFlush after_full_flush(int64_t took_ms, uint64_t seed = 1) {
  EarlyFlush rule(32 << 20, seed);
  EXPECT_FALSE(rule.take_due({.now = after_millis(-took_ms), .unflushed_bytes = 31 << 20}));
  EXPECT_FALSE(rule.take_due({.now = after_millis(250 - took_ms), .is_flushing = true}));
  EXPECT_FALSE(rule.take_due({}));
  return rule;
}

/// The flushes during 1 GiB of writes, each as the bytes that were written before it.
std::set<uint64_t> early_flushes(uint64_t seed) {
  EarlyFlush rule = after_full_flush(500, seed);
  std::set<uint64_t> flushes;
  for (uint64_t written = 0, flushed = 0; written < 1 << 30; written += 256 << 10) {
    if (!rule.take_due({.unflushed_bytes = written - flushed})) continue;
    rule.on_flushed({});
    flushes.insert(flushed = written);
  }
  return flushes;
}

TEST(EarlyFlush, MembersFlushSmallPiecesAndSeldomTogether) {
  const std::set<uint64_t> one = early_flushes(1), other = early_flushes(2);
  EXPECT_GT(one.size(), 128U);
  EXPECT_LT(one.size(), 256U);
  EXPECT_LT(std::ranges::count_if(one, [&](uint64_t at) { return other.contains(at); }), 25);
}

TEST(EarlyFlush, AQuickFlushOfLittleDataDoesNotShowAFastDisk) {
  EarlyFlush rule(32 << 20, 1);
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 2 << 20}));
  EXPECT_FALSE(rule.take_due({.now = after_millis(175), .unflushed_bytes = 1 << 20}));
  EXPECT_FALSE(rule.take_due({.now = after_millis(5000), .unflushed_bytes = 10 << 20}));
}

TEST(EarlyFlush, ASlowOneEndsThemUntilAFullFlushIsFast) {
  EarlyFlush rule = after_full_flush(500);
  EXPECT_TRUE(rule.take_due({.unflushed_bytes = 10 << 20}));
  rule.on_flushed(after_millis(2000));
  EXPECT_FALSE(rule.take_due({.now = after_millis(2250), .unflushed_bytes = 9 << 20}));
  EXPECT_FALSE(rule.take_due({.now = after_millis(5000), .unflushed_bytes = 31 << 20}));
  EXPECT_TRUE(rule.take_due({.now = after_millis(5250), .unflushed_bytes = 10 << 20}));
}

TEST(EarlyFlush, SlowDisksHeavyLoadAndLargeDataGetWholeMemtables) {
  EXPECT_FALSE(after_full_flush(3000).take_due({.unflushed_bytes = 10 << 20}));
  EarlyFlush rule = after_full_flush(500);
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20, .is_flushing = true}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20, .is_compacting = true}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 20 << 20}));
  EXPECT_FALSE(rule.take_due({.unflushed_bytes = 10 << 20, .file_bytes = uint64_t{30} << 30}));
  EXPECT_TRUE(rule.take_due({.unflushed_bytes = 10 << 20}));
}

}  // namespace
}  // namespace rallypoint::storage
