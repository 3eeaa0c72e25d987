// How much work the lists do, and what happens between their slices. tests/process/api/test_inspect.py
// compares their contents with a model.
#include <gmock/gmock.h>

#include "server/node/requests/inspect_list.h"
#include "tests/server/state/support.h"

namespace rallypoint::server {
namespace {

class InspectLists : public testing::Test {
 protected:
  mvcc::Keyspace& keyspace() { return machine->v3().keyspace(); }
  void put(const std::string& key, int64_t lease = 0) {
    etcdserverpb::PutRequest request;
    request.set_key(key);
    request.set_lease(lease);
    ASSERT_TRUE(keyspace().put(request, nullptr)->status.is_ok());
  }
  void put_many(const std::string& prefix, int count) {
    for (int i = 0; i < count; ++i) put(prefix + std::to_string(i));
  }
  void erase(const std::string& key, const std::string& end = {}) {
    etcdserverpb::DeleteRangeRequest request;
    request.set_key(key);
    request.set_range_end(end);
    ASSERT_TRUE(keyspace().delete_range(request, nullptr)->status.is_ok());
  }
  void compact() {
    etcdserverpb::CompactionRequest request;
    request.set_revision(keyspace().revision());
    ASSERT_TRUE(keyspace().compact(request, nullptr)->status.is_ok());
    do ASSERT_TRUE(machine->compact_slice(1'000'000).is_ok());
    while (keyspace().has_rows_to_delete());
  }

  template <class Response>
  Response run(const std::unique_ptr<LongRead>& list, const std::function<void()>& between_slices = [] {}) {
    mvcc::Pieces pieces;
    for (slices = 1;
         *list->next({*machine, {{}, now.us * 1000}, {}, {}}, pieces) != LongRead::Progress::kDone; ++slices)
      between_slices();
    EXPECT_TRUE(*pieces.join(SIZE_MAX));
    Response response;
    EXPECT_TRUE(response.ParseFromString(pieces.take()));
    return response;
  }
  v1::InspectKeysResponse keys(const std::string& from = {}) {
    v1::InspectKeysRequest request;
    request.set_from(from);
    return run<v1::InspectKeysResponse>(list_keys(request, {}, counts));
  }

  std::unique_ptr<StateMachine> machine = open_machine(std::make_shared<storage::MemoryEngine>());
  DirectoryCounts counts;
  Instant now;
  int slices = 0;
};

TEST_F(InspectLists, LargeDirectoryIsCountedInSlicesAndDeletedKeysEndAPage) {
  put_many("a/", 41'000);
  put_many("b/", 3'000);
  const v1::InspectKeysResponse both = keys();
  ASSERT_EQ(both.children_size(), 2);
  EXPECT_FALSE(both.children(0).is_partial());
  EXPECT_EQ(both.children(0).keys(), 41'000);
  EXPECT_FALSE(both.children(1).is_partial());
  EXPECT_EQ(both.children(1).keys(), 3'000);
  EXPECT_THAT(slices, testing::AllOf(testing::Ge(42), testing::Le(44)));

  erase("a/", "a0");
  const v1::InspectKeysResponse empty = keys();
  EXPECT_EQ(empty.children_size(), 0);
  const v1::InspectKeysResponse rest = keys(empty.next());
  ASSERT_EQ(rest.children_size(), 1);
  EXPECT_EQ(rest.children(0).key(), "b/");
  EXPECT_EQ(rest.next(), "");
}

TEST_F(InspectLists, OnlyLargeListsReuseCountsAndOnlyForTenSeconds) {
  put_many("a/", 10);
  EXPECT_EQ(keys().children(0).keys(), 10);
  put_many("a/", 3'000);
  EXPECT_EQ(keys().children(0).keys(), 3'000);
  put("a/new");
  put("b/new");
  now = now + Duration::seconds(9);
  const v1::InspectKeysResponse again = keys();
  EXPECT_EQ(slices, 1);
  EXPECT_EQ(again.children(0).keys(), 3'000);
  EXPECT_EQ(again.children(1).key(), "b/");
  now = now + Duration::seconds(1);
  EXPECT_EQ(keys().children(0).keys(), 3'001);
}

TEST_F(InspectLists, ScanGoesOnAfterItsPositionWasCompactedAway) {
  put_many("a/", 3'000);
  put_many("b/", 10);
  const auto space = run<v1::InspectSpaceResponse>(list_space({}, {}), [&] {
    erase("a/", "a0");
    put("c");
    compact();
  });
  EXPECT_EQ(slices, 2);
  ASSERT_EQ(space.children_size(), 3);
  EXPECT_EQ(space.children(1).keys(), 10);
  EXPECT_EQ(space.children(2).key(), "c");
}

TEST_F(InspectLists, HolderIsFoundBehindTheTombstonesOfEarlierHolders) {
  for (int64_t lease = 0x1000; lease < 0x1400; ++lease) {
    ASSERT_TRUE(machine->v3().lessor().grant(lease, 60).is_ok());
    put("hot/" + std::to_string(lease), lease);
    if (lease < 0x1400 - 8) erase("hot/" + std::to_string(lease));
  }
  const auto locks = run<v1::InspectLocksResponse>(list_locks({}, {}));
  ASSERT_EQ(locks.locks_size(), 1);
  EXPECT_EQ(locks.locks(0).holder().lease().id(), 0x1400 - 8);
  EXPECT_EQ(locks.locks(0).waiting(), 7);
  EXPECT_EQ(locks.locks(0).waiters_size(), 5);
}

}  // namespace
}  // namespace rallypoint::server
