// What the index answers while compaction takes versions out of it.
#include "storage/mvcc/key_index.h"

#include <gtest/gtest.h>

namespace rallypoint::mvcc {
namespace {

Version put_at(int64_t main) { return {main, 0, 10, 0, false}; }
Version deleted_at(int64_t main) { return {main, 0, 10, 0, true}; }

size_t take_all(KeyIndex& index, int64_t compacted) {
  size_t taken = 0;
  while (index.take_dead(compacted)) ++taken;
  return taken;
}

TEST(KeyIndex, AKeyWithManyVersionsIsCompactedAsQuicklyAsManyKeys) {
  constexpr int64_t kVersions = 300'000;  // in time that grows with their square this takes minutes
  KeyIndex index;
  for (int64_t i = 1; i <= kVersions; ++i) index.put("counter", put_at(i), 1, i, 0);
  const int64_t middle = kVersions / 2;
  EXPECT_EQ(take_all(index, middle), static_cast<size_t>(middle - 1));
  const KeyEntry* entry = index.find("counter");
  ASSERT_NE(entry, nullptr);
  for (const int64_t revision : {middle, middle + 1, kVersions - 1, kVersions}) {
    ASSERT_NE(entry->at(revision), nullptr) << revision;
    EXPECT_EQ(entry->at(revision)->main, revision);
  }
  EXPECT_EQ(entry->before({middle, 0}), nullptr) << "it is gone";
  EXPECT_EQ(entry->before({middle + 1, 0})->main, middle);
  EXPECT_EQ(take_all(index, kVersions), static_cast<size_t>(kVersions - middle));
  EXPECT_FALSE(entry->older);
}

TEST(KeyIndex, AKeyMadeAndDeletedOverAndOverLosesTheOldestFirst) {
  constexpr int64_t kRounds = 100'000;
  KeyIndex index;
  for (int64_t i = 0; i < kRounds; ++i) {
    index.put("lock", put_at(2 * i + 1), 2 * i + 1, 1, 0);
    index.remove("lock", deleted_at(2 * i + 2));
  }
  int64_t last = 0;
  while (const auto dead = index.take_dead(kRounds)) {
    ASSERT_EQ(dead->revision.main, last + 1) << "a crash between two slices must not leave a put without what deleted it";
    last = dead->revision.main;
  }
  EXPECT_EQ(last, kRounds - 1) << "the tombstone at the compacted revision stays readable";
  EXPECT_EQ(index.find("lock")->at(kRounds), nullptr);
  EXPECT_EQ(index.find("lock")->at(kRounds + 1)->main, kRounds + 1);
  take_all(index, 2 * kRounds + 1);
  EXPECT_EQ(index.find("lock"), nullptr);
}

}  // namespace
}  // namespace rallypoint::mvcc
