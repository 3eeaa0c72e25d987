// Compares SharedMap and all its older copies with std::map.
#include "storage/auth/shared_tree.h"

#include <gtest/gtest.h>

#include <map>
#include <vector>

#include "raft/base/random.h"

namespace rallypoint::auth {
namespace {

TEST(SharedTree, AgreesWithAMapAndLeavesItsCopiesAlone) {
  Random random(1);
  SharedMap<uint64_t, int> tree;
  std::map<uint64_t, int> model;
  std::vector<std::pair<decltype(tree), decltype(model)>> copies;
  for (int step = 0; step < 5000; ++step) {
    const uint64_t key = random.below(200);
    ASSERT_EQ(tree.contains(key), model.contains(key));
    if (random.chance(1, 2)) {
      tree.put({key, step});
      model[key] = step;
    } else {
      ASSERT_EQ(tree.erase(key), model.erase(key) != 0);
    }
    if (step % 20 == 0) copies.emplace_back(tree, model);
  }
  for (const auto& [copy, expected] : copies) {
    ASSERT_EQ(copy.size(), expected.size());
    const uint64_t from = random.below(200);
    std::vector<std::pair<uint64_t, int>> seen;
    for (auto it = copy.lower_bound(from); it != copy.end(); ++it) seen.push_back(*it);
    ASSERT_EQ(seen, decltype(seen)(expected.lower_bound(from), expected.end()));
  }
}

TEST(SharedTree, StaysShallowWhenKeysComeAndGoInOrder) {
  struct Key {
    auto operator<=>(const Key& other) const { return ++*comparisons, number <=> other.number; }
    int number;
    int* comparisons;
  };
  int comparisons = 0;
  SharedSet<Key> tree;
  for (int i = 0; i < 2000; ++i) tree.put({i, &comparisons});
  for (int i = 0; i < 2000; ++i) tree.put({-i, &comparisons});
  for (int i = -1999; i < 2000; ++i) ASSERT_TRUE(tree.erase(Key{i, &comparisons}));
  EXPECT_TRUE(tree.empty());
  EXPECT_LT(comparisons, 3 * 4000 * 16);
}

}  // namespace
}  // namespace rallypoint::auth
