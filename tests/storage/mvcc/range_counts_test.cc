// The pages of a list state exact counts, and do not count their whole rest, while keys come and go.
#include "storage/mvcc/range_counts.h"

#include "raft/base/random.h"
#include "storage/mvcc/pieces.h"
#include "tests/storage/mvcc/support.h"

namespace rallypoint::mvcc {
namespace {

class PagedList : public KeyspaceTest {
 protected:
  struct Page {
    int64_t count = 0;
    int slices = 1;
  };

  static std::string numbered(uint64_t number) { return "k" + std::to_string(100'000 + number); }
  Page read_in_slices(const RangeRequest& request) {
    const auto cursor = keyspace->open_cursor(request);
    Page page;
    for (Pieces out; (*cursor)->next(SIZE_MAX, out).value();) ++page.slices;
    page.count = (*cursor)->count();
    return page;
  }
};

TEST_F(PagedList, APageCountsOnlyItsOwnKeysAfterScatteredCreations) {
  constexpr int kKeys = 8000, kLimit = 100;
  for (int i = 0; i < kKeys; ++i) put(numbered(i), "v");
  RangeRequest request = range_of("k", "l");
  request.set_limit(kLimit);
  request.set_revision(get(request).header().revision());
  for (int i = 0; i < kKeys; i += 20) put(numbered(i) + "new", "v");
  for (int i = 10; i < kKeys; i += 200) erase(numbered(i));
  for (int sent = kLimit; sent < kKeys; sent += kLimit) {
    request.set_key(numbered(sent - 1) + '\0');
    const Page page = read_in_slices(request);
    ASSERT_EQ(page.count, kKeys - sent);
    ASSERT_EQ(page.slices, 1) << sent;
  }
}

TEST_F(PagedList, CountsAreExactForAnyOrderOfPagesWritesAndCompactions) {
  constexpr uint64_t kNames = 2000;
  Random random(1);
  std::set<std::string> keys;
  std::map<int64_t, std::set<std::string>> keys_at;
  for (int round = 0; round < 12; ++round) {
    for (int i = 0; i < (round == 0 ? 3000 : 200); ++i) {
      const std::string key = numbered(random.below(kNames));
      if (random.chance(1, 4)) {
        erase(key);
        keys.erase(key);
      } else {
        put(*keys.insert(key).first, "v");
      }
    }
    keys_at[keyspace->revision()] = keys;
    if (keys_at.size() > 3) {
      keys_at.erase(keys_at.begin());
      ASSERT_TRUE(compact(keys_at.begin()->first).is_ok());
      compact_all();
    }
    for (int i = 0; i < 80; ++i) {
      const auto& [revision, then] = *std::next(keys_at.begin(), random.below(keys_at.size()));
      const bool is_open = random.chance(1, 2);
      const std::string from = numbered(random.below(1800)), end = numbered(1800 + 100 * random.below(2));
      RangeRequest request = range_of(from, is_open ? std::string(1, '\0') : end, revision);
      if (revision == keyspace->revision() && random.chance(1, 2)) request.set_revision(0);
      request.set_limit(static_cast<int64_t>(random.between(1, 20)));
      request.set_count_only(random.chance(1, 5));
      ASSERT_EQ(random.chance(1, 2) ? get(request).count() : read_in_slices(request).count,
                std::distance(then.lower_bound(from), is_open ? then.end() : then.lower_bound(end)));
    }
  }
}

TEST_F(PagedList, ACountInsideATransactionIsNotTakenForThatOfItsRevision) {
  for (int i = 0; i < 1000; ++i) put(numbered(i), "v");
  RangeRequest request = range_of("k", "l");
  request.set_limit(1);
  TxnRequest txn;
  txn.add_success()->mutable_request_put()->set_key("kx");
  *txn.add_success()->mutable_request_range() = request;
  txn.add_success()->mutable_request_put()->set_key("ky");
  const auto response = parsed<TxnResponse>(keyspace->txn(txn, &kHeader).value());
  EXPECT_EQ(response.responses(1).response_range().count(), 1001);
  request.set_revision(keyspace->revision());
  EXPECT_EQ(get(request).count(), 1002);
}

}  // namespace
}  // namespace rallypoint::mvcc
