// The tree orders and counts like a std::map that is walked, and a count does not visit the keys of its
// range.
#include "storage/mvcc/key_tree.h"

#include <gtest/gtest.h>

#include <map>

#include "raft/base/random.h"

namespace rallypoint::mvcc {
namespace {

class TreeWithModel {
 public:
  explicit TreeWithModel(size_t node_size_max) : tree(node_size_max) {}

  /// Three changes share a revision, as in a transaction.
  static Revision revision_of(uint64_t change) {
    return {static_cast<int64_t>(1 + change / 3), static_cast<int64_t>(change % 3)};
  }

  void write(const std::string& key, bool is_tombstone) {
    const Revision at = revision_of(changes++);
    const Version version{
        .main = at.main, .sub = static_cast<uint32_t>(at.sub), .is_tombstone = is_tombstone};
    KeyTree::Item*& item = model[key];
    if (item == nullptr) {
      item = &tree.insert(key, version);
      if (is_tombstone) old.add_tombstone(item->second.older, version);
      return;
    }
    old.replace(item->second.older, item->second.newest, at.main);
    if (is_tombstone) old.add_tombstone(item->second.older, version);
    tree.set_newest(*item, version);
  }

  void compact() {
    compacted = changes;
    std::erase_if(model, [this](const auto& pair) {
      if (pair.second->second.exists()) return false;
      old.forget(pair.second->second.older);
      tree.erase(*pair.second);
      return true;
    });
  }

  void check(const std::string& from, std::optional<std::string_view> end, Revision view, size_t work_max) {
    int64_t expected = 0;
    auto in_tree = tree.lower_bound(from);
    for (auto it = model.lower_bound(from); it != model.end(); ++it, ++in_tree) {
      ASSERT_TRUE(in_tree != tree.end() && &*in_tree == it->second) << it->first;
      if ((!end || it->first < *end) && it->second->second.visible_before(view) != nullptr) ++expected;
    }
    ASSERT_TRUE(in_tree == tree.end());
    int64_t counted = 0;
    for (KeyTree::Count slice{.stopped_at = from}; slice.stopped_at; counted += slice.keys)
      slice = tree.count(*slice.stopped_at, end, view, work_max);
    ASSERT_EQ(counted, expected) << from;
  }

  OldVersions old;
  KeyTree tree;
  std::map<std::string, KeyTree::Item*> model;
  uint64_t changes = 0;
  uint64_t compacted = 0;
};

TEST(KeyTree, OrdersAndCountsLikeAMapWhileItGrowsAndShrinks) {
  for (uint64_t seed = 1; seed <= 6; ++seed) {
    SCOPED_TRACE(seed);
    Random random(seed);
    TreeWithModel keys(7 + seed);
    const auto any_key = [&] { return std::to_string(random.below(600)); };
    for (const int deletes_percent : {10, 100, 100, 50}) {
      for (int step = 0; step < 2500; ++step) {
        keys.write(any_key(), random.chance(deletes_percent, 100));
        if (random.chance(1, 100)) keys.compact();
        if (!random.chance(1, 10)) continue;
        const auto end = random.chance(1, 4) ? std::nullopt : std::optional(any_key());
        const Revision view = TreeWithModel::revision_of(random.between(keys.compacted, keys.changes));
        const size_t work_max = random.below(40);
        ASSERT_NO_FATAL_FAILURE(keys.check(any_key(), end, view, work_max));
      }
      keys.compact();
      EXPECT_EQ(keys.tree.existing(), keys.model.size());
    }
  }
}

TEST(KeyTree, ATreeThatIsFilledAtOnceBehavesTheSame) {
  Random random(1);
  for (const size_t size : {0, 1, 8, 9, 64, 65, 513, 5000}) {
    TreeWithModel keys(8);
    std::vector<std::unique_ptr<KeyTree::Item>> items;
    while (items.size() < size) {
      std::string key(7 * random.below(5), 'p');
      for (uint64_t left = random.below(10); left > 0; --left)
        key += static_cast<char>(127 * random.below(3));
      if (keys.model.contains(key)) continue;
      const Version version{.main = 1, .is_tombstone = random.chance(1, 3)};
      items.push_back(KeyItem::make(key, version));
      keys.model[key] = items.back().get();
    }
    keys.tree.assign(std::move(items));
    keys.changes = 3;
    for (const auto& [key, item] : keys.model) ASSERT_EQ(&*keys.tree.lower_bound(key), item);
    for (const auto& [key, item] : keys.model) keys.write(key, random.chance(9, 10));
    for (const int64_t main : {1, 2, 9999}) ASSERT_NO_FATAL_FAILURE(keys.check("", "q", {main, 0}, 20));
    keys.compact();
    ASSERT_NO_FATAL_FAILURE(keys.check("", std::nullopt, {9999, 0}, 20));
  }
}

TEST(KeyTree, ACountVisitsOnlyTheNeighboursOfKeysThatCameOrWent) {
  TreeWithModel keys(64);
  for (int i = 100'000; i < 150'000; ++i) keys.write(std::to_string(i), false);
  const Revision first_page = TreeWithModel::revision_of(keys.changes);
  for (int i = 100'000; i < 150'000; i += 10) keys.write(std::to_string(i), false);
  keys.write("120000", true);
  keys.write("130000", true);
  keys.write("140000a", false);

  const KeyTree::Count count = keys.tree.count("100500", "149000", first_page, SIZE_MAX);
  EXPECT_EQ(count.keys, 48'500);
  EXPECT_LT(count.work, 400U);
  EXPECT_EQ(keys.tree.count("100500", "149000", TreeWithModel::revision_of(keys.changes), 400).keys, 48'499);
}

TEST(KeyTree, ACountOfKeysThatHaveAllGoneStopsAtItsLimit) {
  TreeWithModel keys(64);
  for (int i = 0; i < 5000; ++i) keys.write(std::to_string(i), false);
  const Revision before = TreeWithModel::revision_of(keys.changes);
  for (int i = 0; i < 5000; ++i) keys.write(std::to_string(i), true);
  const KeyTree::Count count = keys.tree.count("", std::nullopt, before, 500);
  EXPECT_TRUE(count.stopped_at.has_value());
  EXPECT_LT(count.work, 600U);
}

}  // namespace
}  // namespace rallypoint::mvcc
