#include "raft/base/keyed_hash.h"

#include <gtest/gtest.h>

#include <set>
#include <vector>

namespace rallypoint {
namespace {

/// These are the results of hash() in Python 3.11 with PYTHONHASHSEED=0.
TEST(KeyedHash, IsSipHash13) {
  EXPECT_EQ(keyed_hash("a"), 0x407448d2b89b1813U);
  EXPECT_EQ(keyed_hash("12345678"), 0x3489982430560a87U);
  EXPECT_EQ(keyed_hash("0123456789abcdefghijklm\xff"), 0xe465cf1c8423c7fbU);
}

TEST(KeyedHash, IdsThatCollideUnderOneSecretSpreadUnderAnother) {
  std::vector<int64_t> ids;
  for (int64_t id = 0; ids.size() < 100; ++id)
    if (KeyedHash()(id) % 256 == 0) ids.push_back(id);
  set_hash_secret({1, 2});
  std::set<size_t> buckets;
  for (const int64_t id : ids) buckets.insert(KeyedHash()(id) % 256);
  set_hash_secret({});
  EXPECT_GT(buckets.size(), 60U);
}

}  // namespace
}  // namespace rallypoint
