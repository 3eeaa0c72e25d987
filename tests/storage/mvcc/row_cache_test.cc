#include "storage/mvcc/row_cache.h"

#include <gtest/gtest.h>

namespace rallypoint::mvcc {
namespace {

TEST(RowCache, WritesPushOutNeitherReadRowsNorUnwrittenOnes) {
  RowCache cache(20'000);
  const Bytes row(std::string(1000, 'v'));
  cache.written(2);
  const uint32_t read = cache.add(RowCache::kWritten, {2, 0}, row);
  ASSERT_NE(cache.find({2, 0}, read), nullptr);
  const uint32_t unread = cache.add(RowCache::kWritten, {3, 0}, row);
  for (int64_t main = 4; main < 1000; ++main) cache.add(RowCache::kWritten, {main, 0}, row);
  EXPECT_TRUE(cache.has({3, 0}, unread));
  cache.written(1000);
  EXPECT_FALSE(cache.has({3, 0}, unread));
  EXPECT_TRUE(cache.has({2, 0}, read));
  EXPECT_LT(cache.bytes(), 12'000U);
}

TEST(RowCache, ASupersededRowStaysOnlyUntilNewWritesPushItOut) {
  RowCache cache(20'000);
  const Bytes row(std::string(1000, 'v'));
  const uint32_t newest = cache.add(RowCache::kRead, {2, 0}, row);
  const uint32_t old = cache.add(RowCache::kRead, {3, 0}, row);
  ASSERT_NE(cache.find({3, 0}, old), nullptr);
  cache.supersede({3, 0}, old);
  EXPECT_NE(cache.peek({3, 0}, old), nullptr);
  for (int64_t main = 4; main < 20; ++main) cache.add(RowCache::kWritten, {main, 0}, row);
  EXPECT_FALSE(cache.has({3, 0}, old));
  EXPECT_TRUE(cache.has({2, 0}, newest));
}

TEST(RowCache, KeepsItsSizeAndTheRowsThatAreReadAgain) {
  RowCache cache(20'000);
  const Bytes row(std::string(1000, 'v'));
  const uint32_t hot = cache.add(RowCache::kRead, {2, 0}, row);
  for (int64_t main = 3; main < 1000; ++main) {
    ASSERT_NE(cache.find({2, 0}, hot), nullptr);
    ASSERT_LT(cache.add(RowCache::kRead, {main, 0}, row), 20U) << "places are used again";
    ASSERT_LE(cache.bytes(), 10'000U);
  }
  cache.remove({3, 0}, hot);
  EXPECT_TRUE(cache.has({2, 0}, hot));
  cache.remove({2, 0}, hot);
  EXPECT_FALSE(cache.has({2, 0}, hot));
}

}  // namespace
}  // namespace rallypoint::mvcc
