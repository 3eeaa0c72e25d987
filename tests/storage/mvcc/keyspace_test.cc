#include "raft/base/random.h"
#include "raft/base/yield.h"
#include "tests/storage/mvcc/support.h"

namespace rallypoint::mvcc {
namespace {

using testing::HasSubstr;

RequestOp put_op(const std::string& key, const std::string& value, int64_t lease = 0) {
  RequestOp operation;
  operation.mutable_request_put()->set_key(key);
  operation.mutable_request_put()->set_value(value);
  operation.mutable_request_put()->set_lease(lease);
  return operation;
}
RequestOp get_op(const std::string& key, int64_t revision = 0) {
  RequestOp operation;
  operation.mutable_request_range()->set_key(key);
  operation.mutable_request_range()->set_revision(revision);
  return operation;
}
RequestOp delete_op(const std::string& key) {
  RequestOp operation;
  operation.mutable_request_delete_range()->set_key(key);
  return operation;
}
Compare value_is(const std::string& key, const std::string& value, Compare::CompareResult result = Compare::EQUAL) {
  Compare compare;
  compare.set_key(key);
  compare.set_target(Compare::VALUE);
  compare.set_result(result);
  compare.set_value(value);
  return compare;
}

TEST_F(KeyspaceTest, ANewStoreIsAtRevisionOne) {
  const RangeResponse response = get(range_of("a"));
  EXPECT_EQ(response.header().revision(), 1);
  EXPECT_EQ(response.header().cluster_id(), 7u);
  EXPECT_EQ(response.header().member_id(), 8u);
  EXPECT_EQ(response.header().raft_term(), 9u);
  EXPECT_EQ(put("a", "1").header().revision(), 2);
}

TEST_F(KeyspaceTest, VersionsCountFromTheLastCreation) {
  put("a", "1");
  const PutResponse second = put("a", "2");
  EXPECT_EQ(second.prev_kv().value(), "1");
  erase("a");
  put("a", "3");
  const auto kv = get(range_of("a")).kvs(0);
  EXPECT_EQ(kv.create_revision(), 5);
  EXPECT_EQ(kv.mod_revision(), 5);
  EXPECT_EQ(kv.version(), 1);
}

TEST_F(KeyspaceTest, EveryRevisionStaysReadable) {
  put("a", "1");
  put("a", "2");
  erase("a");
  put("a", "3");
  write();
  EXPECT_EQ(text(get(range_of("a", "", 2))), "a=1");
  EXPECT_EQ(text(get(range_of("a", "", 3))), "a=2");
  EXPECT_EQ(text(get(range_of("a", "", 4))), "");
  EXPECT_EQ(text(get(range_of("a", "", 5))), "a=3");
  EXPECT_EQ(ask(range_of("a", "", 6)).status, Status(Code::kOutOfRange, "etcdserver: mvcc: required revision is a future revision"));
}

TEST_F(KeyspaceTest, RangesEndAsInEtcd) {
  for (const char* key : {"a", "b", "c", "d"}) put(key, key);
  EXPECT_EQ(text(get(range_of("b", "d"))), "b=b c=c");
  EXPECT_EQ(text(get(range_of("c", std::string(1, '\0')))), "c=c d=d");
  EXPECT_EQ(text(get(range_of(std::string(1, '\0'), std::string(1, '\0')))), "a=a b=b c=c d=d");
  EXPECT_EQ(text(get(range_of("c", "b"))), "");
  EXPECT_EQ(ask(range_of("")).status, Status::invalid_argument("etcdserver: key is not provided"));
}

TEST_F(KeyspaceTest, CountIgnoresTheLimitAndMoreSaysThatItCut) {
  for (const char* key : {"a", "b", "c"}) put(key, key);
  RangeRequest request = range_of("a", "z");
  request.set_limit(2);
  RangeResponse response = get(request);
  EXPECT_EQ(text(response), "a=a b=b");
  EXPECT_TRUE(response.more());
  EXPECT_EQ(response.count(), 3);
  request.set_limit(3);
  EXPECT_FALSE(get(request).more());
  request.set_count_only(true);
  response = get(request);
  EXPECT_EQ(response.kvs_size(), 0);
  EXPECT_EQ(response.count(), 3);
}

TEST_F(KeyspaceTest, SortsFiltersThenCuts) {
  put("a", "3");
  put("b", "1");
  put("c", "2");
  put("b", "1");
  RangeRequest request = range_of("a", "z");
  request.set_sort_target(RangeRequest::VALUE);
  EXPECT_EQ(text(get(request)), "b=1 c=2 a=3") << "no order given is ascending, if not by key";
  request.set_sort_order(RangeRequest::DESCEND);
  request.set_limit(2);
  EXPECT_EQ(text(get(request)), "a=3 c=2");
  request = range_of("a", "z");
  request.set_min_mod_revision(4);
  EXPECT_EQ(text(get(request)), "b=1 c=2");
  EXPECT_EQ(get(request).count(), 3) << "the bounds do not change the count";
  request = range_of("a", "z");
  request.set_keys_only(true);
  EXPECT_EQ(text(get(request)), "a= b= c=");
  request.set_sort_order(static_cast<RangeRequest::SortOrder>(9));
  EXPECT_EQ(ask(request).status, Status::invalid_argument("etcdserver: invalid sort option"));
}

TEST_F(KeyspaceTest, AWriteThatChangesNothingMakesNoRevision) {
  put("a", "1");
  EXPECT_EQ(erase("b").header().revision(), 2);
  EXPECT_EQ(erase("a").deleted(), 1);
  EXPECT_EQ(keyspace->revision(), 3);
}

TEST_F(KeyspaceTest, KeepsWhatAPutIsToldToKeep) {
  book.leases[5];
  put("a", "1", 5);
  PutRequest request;
  request.set_key("a");
  request.set_ignore_value(true);
  ASSERT_TRUE(keyspace->put(request, &kHeader)->status.is_ok());
  EXPECT_EQ(text(get(range_of("a"))), "a=1");
  EXPECT_EQ(get(range_of("a")).kvs(0).lease(), 0) << "a put without a lease lets the old one go";
  EXPECT_TRUE(book.leases[5].empty());
  request.set_value("x");
  EXPECT_EQ(keyspace->put(request, &kHeader)->status, Status::invalid_argument("etcdserver: value is provided"));
  request.set_key("none");
  request.clear_value();
  EXPECT_EQ(keyspace->put(request, &kHeader)->status, Status::invalid_argument("etcdserver: key not found"));
  request = {};
  request.set_key("a");
  request.set_lease(6);
  EXPECT_EQ(keyspace->put(request, &kHeader)->status, Status::not_found("etcdserver: requested lease not found"));
  EXPECT_EQ(keyspace->revision(), 3);
}

TEST_F(KeyspaceTest, ATransactionIsOneRevision) {
  put("a", "1");
  TxnRequest request;
  *request.add_compare() = value_is("a", "1");
  *request.add_success() = put_op("a", "2");
  *request.add_success() = get_op("a");
  *request.add_success() = put_op("b", "3");
  *request.add_failure() = put_op("c", "4");
  const auto response = parsed<TxnResponse>(keyspace->txn(request, &kHeader).value());
  EXPECT_TRUE(response.succeeded());
  EXPECT_EQ(response.header().revision(), 3);
  ASSERT_EQ(response.responses_size(), 3);
  EXPECT_EQ(response.responses(1).response_range().kvs(0).value(), "2") << "a range sees what the transaction wrote before";
  EXPECT_EQ(response.responses(1).response_range().header().revision(), 3);
  const auto events = keyspace->take_events();
  ASSERT_EQ(events.size(), 3u);
  EXPECT_EQ(events[1].revision, (Revision{3, 0}));
  EXPECT_EQ(events[2].revision, (Revision{3, 1}));
  EXPECT_TRUE(events[2].is_create);
}

TEST_F(KeyspaceTest, NestedComparesSeeTheStateBefore) {
  put("a", "1");
  TxnRequest request;
  *request.add_success() = put_op("a", "2");
  TxnRequest* nested = request.add_success()->mutable_request_txn();
  *nested->add_compare() = value_is("a", "1");
  *nested->add_success() = put_op("b", "yes");
  *nested->add_failure() = put_op("b", "no");
  ASSERT_TRUE(keyspace->txn(request, &kHeader)->status.is_ok());
  EXPECT_EQ(text(get(range_of("b"))), "b=yes");
}

TEST_F(KeyspaceTest, AMissingKeyComparesAsZerosAndNeverByValue) {
  const auto holds = [&](Compare compare) {
    TxnRequest request;
    *request.add_compare() = compare;
    return parsed<TxnResponse>(keyspace->txn(request, &kHeader).value()).succeeded();
  };
  EXPECT_FALSE(holds(value_is("none", "")));
  EXPECT_FALSE(holds(value_is("none", "x", Compare::NOT_EQUAL)));
  Compare version;
  version.set_key("none");
  version.set_target(Compare::VERSION);
  EXPECT_TRUE(holds(version));
  version.set_result(Compare::LESS);
  version.set_version(1);
  EXPECT_TRUE(holds(version));
}

TEST_F(KeyspaceTest, ATransactionThatCanNotBeExecutedWritesNothing) {
  put("a", "1");
  for (const RequestOp& bad : {put_op("x", "1", 99), get_op("a", 77), RequestOp(), put_op("", "v")}) {
    TxnRequest request;
    *request.add_success() = put_op("b", "2");
    *request.add_success() = delete_op("a");
    *request.add_success()->mutable_request_txn()->add_success() = bad;
    EXPECT_FALSE(keyspace->txn(request, &kHeader)->status.is_ok());
    EXPECT_EQ(keyspace->revision(), 2);
    EXPECT_EQ(text(get(range_of("a", "z"))), "a=1");
  }
}

TEST_F(KeyspaceTest, CompactionRefusesWhatIsBeforeIt) {
  put("a", "1");
  put("a", "2");
  put("a", "3");
  EXPECT_TRUE(compact(3).is_ok());
  EXPECT_EQ(compact(3), Status(Code::kOutOfRange, "etcdserver: mvcc: required revision has been compacted"));
  EXPECT_EQ(compact(5), Status(Code::kOutOfRange, "etcdserver: mvcc: required revision is a future revision"));
  EXPECT_EQ(ask(range_of("a", "", 2)).status, Status(Code::kOutOfRange, "etcdserver: mvcc: required revision has been compacted"));
  EXPECT_EQ(text(get(range_of("a", "", 3))), "a=2") << "the compacted revision itself stays readable";
}

TEST_F(KeyspaceTest, CompactionKeepsTheTombstoneOfItsOwnRevision) {
  put("a", "1");
  erase("a");  // revision 3
  put("b", "1");
  write();
  ASSERT_TRUE(compact(3).is_ok());
  compact_all();
  std::vector<Event> events;
  ASSERT_TRUE(keyspace->history({3, 0}, 4, 1 << 20, [&](Event&& event) { events.push_back(std::move(event)); }).is_ok());
  ASSERT_EQ(events.size(), 2u) << "etcd#18089";
  EXPECT_TRUE(events[0].is_delete);
  ASSERT_TRUE(compact(4).is_ok());
  compact_all();
  EXPECT_EQ(keyspace->keys(), 1u);
}

TEST_F(KeyspaceTest, LiveBytesGoBackToWhatIsThere) {
  put("a", std::string(1000, 'x'));
  const int64_t one = keyspace->live_bytes();
  for (int i = 0; i < 20; ++i) put("a", std::string(1000, 'x'));
  write();
  EXPECT_GT(keyspace->live_bytes(), 20 * one);
  ASSERT_TRUE(compact(keyspace->revision()).is_ok());
  compact_all();
  EXPECT_LE(keyspace->live_bytes(), one + 4);
  reopen();
  EXPECT_LE(keyspace->live_bytes(), one + 4);
}

TEST_F(KeyspaceTest, TheRevisionNeverGoesDownBehindACompaction) {
  put("a", "1");
  erase("a");
  write();
  ASSERT_TRUE(compact(3).is_ok());
  write();
  put("b", "1");
  erase("b");
  write();
  ASSERT_TRUE(compact(5).is_ok());
  compact_all();
  write();
  reopen();
  EXPECT_EQ(keyspace->revision(), 5) << "etcd#17780";
  EXPECT_EQ(keyspace->compacted(), 5);
}

TEST_F(KeyspaceTest, ALongRangeComesInPiecesOfOneRevision) {
  for (int i = 0; i < 50; ++i) put("k" + std::to_string(100 + i), std::string(100, 'v'));
  write();
  auto cursor = keyspace->open_cursor(range_of("k", "l"));
  ASSERT_TRUE(cursor.is_ok());
  Pieces pairs;
  ASSERT_TRUE((*cursor)->next(500, pairs).value());
  EXPECT_LT(pairs.size(), 700u);
  for (int i = 0; i < 50; i += 2) erase("k" + std::to_string(100 + i));
  put("k1499", "new");
  write();
  ASSERT_TRUE(compact(keyspace->revision()).is_ok());
  compact_all();  // the cursor's revision is pinned
  while ((*cursor)->next(500, pairs).value()) {
  }
  EXPECT_EQ((*cursor)->count(), 50);
  etcdserverpb::RangeResponse response;
  ASSERT_TRUE(*pairs.join(SIZE_MAX) && response.ParseFromString(pairs.take()));
  ASSERT_EQ(response.kvs_size(), 50);
  EXPECT_EQ(response.kvs(49).value(), std::string(100, 'v'));
  cursor->reset();
  compact_all();
  EXPECT_EQ(keyspace->keys(), 26u);
}

/// Enough keys that looking at them takes several slices, whose sorted runs must be merged.
TEST_F(KeyspaceTest, ARangeInSlicesSaysWhatItSaysAtOnce) {
  for (int i = 0; i < 12'000; ++i) put("k" + std::to_string(i * 7919 % 12'000), std::to_string(i * 104'729 % 100));
  const int64_t middle = keyspace->revision();
  for (int i = 0; i < 12'000; i += 5) put("k" + std::to_string(i), "again");
  for (int i = 0; i < 12'000; i += 7) erase("k" + std::to_string(i));
  write();
  for (const int target : {RangeRequest::KEY, RangeRequest::VERSION, RangeRequest::CREATE, RangeRequest::MOD, RangeRequest::VALUE}) {
    for (const int order : {RangeRequest::NONE, RangeRequest::ASCEND, RangeRequest::DESCEND}) {
      for (const int option : {0, 1, 2, 3, 4}) {
        SCOPED_TRACE(testing::Message() << "target " << target << " order " << order << " option " << option);
        RangeRequest request = range_of("k", "l");
        request.set_sort_target(static_cast<RangeRequest::SortTarget>(target));
        request.set_sort_order(static_cast<RangeRequest::SortOrder>(order));
        if (option == 1) request.set_limit(3);
        if (option == 2) request.set_revision(middle), request.set_limit(9000);
        if (option == 3) request.set_min_mod_revision(middle / 2), request.set_keys_only(true);
        if (option == 4) request.set_max_create_revision(middle / 2), request.set_count_only(true);
        auto cursor = keyspace->open_cursor(request).value();
        Pieces pairs;
        size_t slices = 1;
        while (cursor->next(100'000, pairs).value()) ++slices;
        if (option == 4 || (option == 1 && target == RangeRequest::KEY && order != RangeRequest::DESCEND))
          EXPECT_EQ(slices, 1u) << "keys that are only counted are not visited";
        else
          EXPECT_GT(slices, 1u) << "none of them may hold the loop for as long as all take";
        RangeResponse whole = get(request), sliced;
        ASSERT_TRUE(*pairs.join(SIZE_MAX) && sliced.ParseFromString(pairs.take()));
        sliced.set_count(cursor->count());
        sliced.set_more(cursor->more());
        whole.clear_header();
        EXPECT_TRUE(sliced.SerializeAsString() == whole.SerializeAsString()) << sliced.kvs_size() << " and " << whole.kvs_size() << " pairs";
      }
    }
  }
}

TEST_F(KeyspaceTest, WhetherARangeIsLongIsKnownFromTheKeysOfAnyRevision) {
  for (const char* key : {"a", "b", "c", "d"}) put(key, "1");
  erase("c");
  write();
  EXPECT_EQ(keyspace->cost_of(range_of("a", "z"), 9).keys, 4u) << "an erased key is one of an older revision";
  EXPECT_EQ(keyspace->cost_of(range_of("a", "z"), 1).keys, 2u) << "counting stops";
  EXPECT_EQ(keyspace->cost_of(range_of("c"), 9).bytes, 0u);
  EXPECT_GT(keyspace->cost_of(range_of("c", "", 4), 9).bytes, 0u);
}

TEST_F(KeyspaceTest, ACursorMayOutliveItsKeyspace) {
  put("a", "1");
  auto cursor = keyspace->open_cursor(range_of("a"));
  keyspace.reset();
  cursor->reset();
}

TxnRequest random_read_only_txn(Random& random, int64_t revision, int depth) {
  TxnRequest txn;
  for (uint64_t left = random.below(3); left > 0; --left) {
    Compare& compare = *txn.add_compare();
    compare.set_key("k" + std::to_string(random.below(10)));
    if (random.below(2) == 0) compare.set_range_end("l");
    compare.set_target(static_cast<Compare::CompareTarget>(random.below(5)));
    compare.set_result(static_cast<Compare::CompareResult>(random.below(4)));
    if (compare.target() == Compare::MOD) compare.set_mod_revision(revision + 1);
    if (compare.target() == Compare::VERSION) compare.set_version(2);
  }
  for (int i = 0; i < 5; ++i) {
    RequestOp& operation = random.below(2) == 0 ? *txn.add_success() : *txn.add_failure();
    if (depth > 0 && random.below(3) == 0) {
      *operation.mutable_request_txn() = random_read_only_txn(random, revision, depth - 1);
      continue;
    }
    RangeRequest& range = *operation.mutable_request_range();
    range.set_key("k" + std::to_string(random.below(10)));
    range.set_range_end("l");
    range.set_count_only(random.below(2) == 0);
    if (random.below(4) == 0) range.set_revision(revision + 1 - static_cast<int64_t>(random.below(8)));
  }
  return txn;
}

TEST_F(KeyspaceTest, ATransactionInSlicesSeesNeitherLaterWritesNorCompactions) {
  Random random(1);
  for (int i = 0; i < 700; ++i) put("k" + std::to_string(i), "v");
  for (int round = 0; round < 100; ++round) {
    const TxnRequest txn = random_read_only_txn(random, keyspace->revision(), 2);
    const Outcome expected = keyspace->read_txn(txn, kHeader).value();
    const auto reader = keyspace->open_txn(txn, kHeader);
    Pieces pieces;
    Result<bool> more = true;
    while (more.is_ok() && *more) {
      put("k" + std::to_string(random.below(700)), "w");
      put("k" + std::to_string(random.below(10)), "");
      erase("k" + std::to_string(random.below(10)));
      write();
      ASSERT_TRUE(compact(keyspace->revision() - 5).is_ok());
      compact_all();
      more = reader->next(pieces);
    }
    ASSERT_EQ(more.status(), expected.status) << round;
    while (!*pieces.join(100)) continue;
    ASSERT_TRUE(!more.is_ok() || pieces.take() == expected.response) << round;
  }
}

TEST_F(KeyspaceTest, ComparesAndRangesOfATransactionThatWritesYield) {
  for (int i = 0; i < 100; ++i) put("k" + std::to_string(i), "v");
  TxnRequest txn;
  Compare& compare = *txn.add_compare();
  compare.set_key("k");
  compare.set_range_end("l");
  compare.set_result(Compare::GREATER);
  (*txn.add_success()->mutable_request_range() = range_of("k", "l")).set_keys_only(true);
  txn.add_success()->mutable_request_put()->set_key("x");
  int yields = 0;
  const std::function<void()> count = [&] { ++yields; };
  const YieldScope yield_scope(count, 1);
  ASSERT_TRUE(keyspace->txn(txn, &kHeader).is_ok());
  EXPECT_GE(yields, 200);
}

TEST_F(KeyspaceTest, AHashDoesNotDependOnWhereItsSlicesEndAmongTheVersionsOfAKey) {
  for (int i = 0; i < 100; ++i) put("a" + std::to_string(i), "v");
  erase("a", "b");
  put("hot", "first");
  ASSERT_TRUE(compact(keyspace->revision()).is_ok());
  for (int i = 0; i < 1500; ++i) put("hot", std::to_string(i));
  put("last", "v");
  const auto hasher = keyspace->open_hash(0);
  int slices = 1;
  std::optional<Keyspace::Hash> hash;
  while (!(hash = hasher->next())) ++slices;
  EXPECT_EQ(slices, 4);
  compact_all();
  EXPECT_EQ(keyspace->hash_kv(0)->hash, hash->hash);
}

}  // namespace
}  // namespace rallypoint::mvcc
