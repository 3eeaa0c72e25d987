// The old versions of keys behave like a sorted list for each key, whatever compaction has taken.
#include "storage/mvcc/old_versions.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <tuple>

#include "raft/base/random.h"
#include "storage/mvcc/key_entry.h"

namespace rallypoint::mvcc {
namespace {

class VersionsWithModel {
 public:
  static constexpr size_t kKeys = 6;

  explicit VersionsWithModel(uint64_t first_position) : old_(first_position) {}

  void write(size_t key, const Version& version) {
    KeyEntry& entry = entries_[key];
    if (!rows_[key].empty()) {
      old_.replace(entry.older, entry.newest, version.main);
      if (!entry.newest.is_tombstone) rows_[key].back().dead_at = version.main;
    }
    entry.newest = version;
    if (version.is_tombstone) old_.add_tombstone(entry.older, version);
    rows_[key].push_back({version, version.is_tombstone ? version.main + 1 : INT64_MAX, writes_});
    if (rows_[key].size() > 1 && !rows_[key].end()[-2].version.is_tombstone)
      rows_[key].end()[-2].queued_by = writes_;
    ++writes_;
  }

  void take(int64_t compacted) {
    const auto order = [](const Row& row) {
      return std::tuple(row.dead_at, row.version.is_tombstone != 0, row.queued_by);
    };
    const Row* first = nullptr;
    size_t key = 0;
    for (size_t i = 0; i < kKeys; ++i) {
      for (const Row& row : rows_[i]) {
        if (row.dead_at <= compacted && (first == nullptr || order(row) < order(*first))) {
          first = &row;
          key = i;
        }
        if (row.version.main > compacted) break;
      }
    }
    ASSERT_EQ(old_.has_dead(compacted), first != nullptr);
    if (first == nullptr) return;
    ASSERT_EQ(old_.take_first().revision(), first->version.revision());
    if (first != rows_[key].data()) {
      ++bypassed;
      is_bypassed_[key] = true;
    }
    rows_[key].erase(rows_[key].begin() + (first - rows_[key].data()));
    if (!rows_[key].empty()) return;
    old_.forget(entries_[key].older);
    std::destroy_at(&entries_[key]);
    std::construct_at(&entries_[key]);
  }

  void check_key(size_t key, Random& random) {
    const std::vector<Row>& rows = rows_[key];
    if (rows.empty()) return;
    const KeyEntry& entry = entries_[key];
    auto it = entry.older.rbegin();
    uint64_t bytes = 0;
    for (auto row = rows.rbegin() + 1; row != rows.rend(); ++row, ++it) {
      ASSERT_TRUE(it != entry.older.rend() && it->revision() == row->version.revision());
      bytes += row->version.row_bytes;
    }
    ASSERT_TRUE(it == entry.older.rend());
    if (!is_bypassed_[key]) {
      ASSERT_EQ(entry.older.totals().versions, rows.size() - 1);
      ASSERT_EQ(entry.older.totals().row_bytes, bytes);
    }
    const size_t index = random.below(rows.size());
    const Revision at = rows[index].version.revision();
    ASSERT_EQ(revision_of(entry.written_at(at)), at);
    ASSERT_EQ(entry.written_at({at.main, 1000}), nullptr);
    ASSERT_EQ(revision_of(entry.before(at)), index == 0 ? Revision{} : rows[index - 1].version.revision());
  }

  void check_dead(int64_t compacted) const {
    for (const bool is_tombstone : {false, true}) {
      uint64_t count = 0;
      int64_t bytes = 0;
      for (const std::vector<Row>& rows : rows_) {
        for (const Row& row : rows) {
          if (row.dead_at > compacted || (row.version.is_tombstone != 0) != is_tombstone) continue;
          ++count;
          bytes += row.version.row_bytes;
        }
      }
      const VersionQueue& queue = is_tombstone ? old_.tombstones() : old_.puts();
      ASSERT_EQ(queue.end_of_dead(compacted) - queue.begin(), count);
      ASSERT_EQ(queue.dead_bytes(compacted), bytes);
    }
  }

  size_t bypassed = 0;

 private:
  struct Row {
    Version version;
    int64_t dead_at = 0;
    uint64_t queued_by = 0;
  };
  static Revision revision_of(const Version* version) {
    return version != nullptr ? version->revision() : Revision{};
  }

  OldVersions old_;
  std::array<KeyEntry, kKeys> entries_;
  std::array<std::vector<Row>, kKeys> rows_;
  std::array<bool, kKeys> is_bypassed_ = {};
  uint64_t writes_ = 0;
};

TEST(OldVersions, BehaveLikeAListForEachKey) {
  for (uint64_t seed = 1; seed <= 6; ++seed) {
    SCOPED_TRACE(seed);
    Random random(seed);
    VersionsWithModel keys(seed <= 2 ? 1 : (uint64_t{1} << (28 + seed)) - 300);
    const bool has_transactions = seed % 2 == 0;
    Revision now{1, 0};
    int64_t compacted = 0;
    for (int step = 1; step <= 3000; ++step) {
      // Jumps stand for the creation of other keys.
      const auto jump = static_cast<int64_t>(random.chance(1, 100) ? random.between(200, 300) : 1);
      const bool is_same_revision = has_transactions && now.main > compacted && random.chance(2, 3);
      now = is_same_revision ? Revision{now.main, now.sub + 1} : Revision{now.main + jump, 0};
      const size_t key = random.below(1 + random.below(VersionsWithModel::kKeys));
      keys.write(key, {now.main, static_cast<uint32_t>(now.sub), static_cast<uint32_t>(random.below(1000)), 0,
                       random.chance(1, 4)});
      if (step % 700 == 0) compacted = static_cast<int64_t>(random.between(compacted, now.main));
      if (step > 2500) compacted = now.main;
      for (uint64_t left = random.below(step > 2500 ? 12 : 4); left > 0; --left)
        ASSERT_NO_FATAL_FAILURE(keys.take(compacted));
      ASSERT_NO_FATAL_FAILURE(keys.check_key(random.below(VersionsWithModel::kKeys), random));
      if (step % 5 != 0) continue;
      ASSERT_NO_FATAL_FAILURE(keys.check_dead(static_cast<int64_t>(random.between(compacted, now.main + 1))));
    }
    EXPECT_EQ(keys.bypassed > 0, has_transactions);
  }
}

TEST(OldVersions, ASearchDoesNotFollowTheWholeChainOfAKey) {
  constexpr int64_t kVersions = 200'000;  // In time that grows with their square this takes minutes.
  OldVersions old;
  KeyEntry entry{.newest = {1, 0, 10}};
  for (int64_t main = 2; main <= kVersions; ++main) {
    old.replace(entry.older, entry.newest, main);
    entry.newest.main = main;
  }
  for (int64_t main = 1; main <= kVersions; ++main) ASSERT_EQ(entry.at(main)->main, main);
  EXPECT_EQ(entry.older.totals().row_bytes, 10U * (kVersions - 1));
}

}  // namespace
}  // namespace rallypoint::mvcc
