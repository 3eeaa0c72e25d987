// Appends, lists and the end of many keys: what they write, and that callers see what version 6 shows.
#include "raft/base/random.h"
#include "tests/rendezvous/store/store_support.h"

namespace rallypoint::rendezvous {
namespace {

class BulkStore : public StoreFixture {
 public:
  explicit BulkStore(ClusterVersion version = since::kIncrementalStores) { change_version(version); }

  /// Kept and other keys alternate, so that no range of rows separates them.
  void fill(uint64_t first, uint64_t count, bool keep = false, uint64_t attempt = 0) {
    v1::StoreRequest request = store_request(v1::STORE_SET);
    for (uint64_t i = first; i < first + count; ++i) {
      request.add_keys(std::to_string(2 * i + (keep ? 1 : 0)));
      request.add_values("1");
    }
    request.set_keep(keep);
    request.set_attempt(attempt);
    ASSERT_EQ(apply(request).status, Status::ok());
  }
  StoreSize write_rows() {
    storage::WriteBatch batch;
    store.collect_changes(batch);
    EXPECT_EQ(engine.write(batch), Status::ok());
    StoreSize size;
    for (const auto& operation : batch.operations()) size.add({1, operation.content().size()});
    return size;
  }
  int count_removing_slices() {
    int slices = 0;
    while (store.remove_ended(100)) ++slices;
    write_rows();
    return slices;
  }
  [[nodiscard]] std::unique_ptr<KeyListing> open_list() const {
    auto list = store.open_long_list(store_request(v1::STORE_LIST).SerializeAsString());
    return list ? std::move(list->keys) : nullptr;
  }
  /// A member changes its version without a restart.
  void change_in_place(ClusterVersion version) {
    write_rows();
    store.set_version(moment.version = version);
    ASSERT_EQ(store.load(engine), Status::ok());
    write_rows();
  }
};

std::string change_bulk_store(BulkStore& f, uint64_t seed) {
  Random random(seed);
  const std::string key = std::to_string(random.below(6));
  const auto call = [&](v1::StoreOperation operation, const std::vector<std::string>& values = {}) {
    v1::StoreRequest request = store_request(operation, {key}, values);
    request.set_keep(random.below(5) == 0);
    return text_of(f.apply(request));
  };
  const uint64_t kind = random.below(40), first = random.below(2) * 200;
  if (kind < 5) return f.fill(first, 300 + random.below(500), kind == 0), "";
  if (kind < 9) return f.store.end_job("job", {}, /*may_leave_keys=*/kind != 5), "";
  if (kind < 12) return f.store.erase_leftovers("job"), "";
  if (kind < 13) return f.call(v1::STORE_CLEAR);
  if (kind < 23)
    return call(v1::STORE_APPEND, {std::string(random.below(6) * 1024, static_cast<char>(kind))});
  if (kind < 27) return call(v1::STORE_SET, {"7"});
  if (kind < 32) return call(v1::STORE_DELETE);
  if (kind < 37) return call(v1::STORE_ADD);
  if (kind < 38) return call(v1::STORE_QUEUE_POP);
  return call(v1::STORE_QUEUE_PUSH, std::vector<std::string>(kind == 38 ? 1 : 300, "item"));
}

TEST(StoreKeys, AnAppendWritesWhatItAddsAndAtMostOneBlock) {
  BulkStore f;
  std::string all;
  for (int i = 0; i < 300; ++i) {
    const std::string more(1000, static_cast<char>(i));
    f.call(v1::STORE_APPEND, {"k"}, {more});
    all += more;
    ASSERT_LE(f.write_rows().bytes, more.size() + StoreKeys::kBlockBytes);
  }
  f.restart();
  EXPECT_TRUE(f.call(v1::STORE_GET, {"k"}) == all + ",found");
  f.call(v1::STORE_DELETE, {"k"});
  f.write_rows();
  EXPECT_EQ(f.rows(), 0U);
}

TEST(StoreKeys, AMissingBlockIsDamage) {
  BulkStore f;
  for (int i = 0; i < 3; ++i) f.call(v1::STORE_APPEND, {"k"}, {std::string(StoreKeys::kBlockBytes, 'v')});
  f.write_rows();
  storage::WriteBatch damage;
  damage.erase(f.engine.rows().lower_bound(StoreTable::prefix_of("job", 0) + 'l')->first);
  ASSERT_EQ(f.engine.write(damage), Status::ok());
  EXPECT_EQ(f.store.load(f.engine).code(), Code::kDataLoss);
}

TEST(StoreKeys, TheEndOfAJobWritesFewRowsAndSlicesDeleteTheRestAfterARestart) {
  for (const bool may_leave_keys : {true, false}) {
    BulkStore f;
    f.fill(0, 2000, /*keep=*/true);
    f.write_rows();
    const auto kept_rows = f.engine.rows();
    f.fill(0, 2000);
    f.call(v1::STORE_QUEUE_PUSH, {"q"}, std::vector<std::string>(2000, "item"));
    f.write_rows();
    f.store.end_job("job", {}, may_leave_keys);
    f.store.erase_leftovers("job");
    EXPECT_LT(f.write_rows().entries, 10U);
    f.restart();
    EXPECT_EQ(f.call(v1::STORE_COUNT), "#2000");
    EXPECT_EQ(f.count_removing_slices(), 20);
    EXPECT_TRUE(f.engine.rows() == kept_rows);
  }
}

TEST(StoreKeys, TheMemoryOfAClearedStoreOrAnEndedAttemptIsFreedInSlices) {
  BulkStore f(ClusterVersion::k1);
  f.fill(0, 2000);
  f.call(v1::STORE_QUEUE_PUSH, {"q"}, std::vector<std::string>(2000, "item"));
  f.call(v1::STORE_CLEAR);
  EXPECT_EQ(f.count_removing_slices(), 40);
  f.store.begin_attempt("job", 1, f.touched);
  f.fill(0, 2000, /*keep=*/false, /*attempt=*/1);
  f.store.begin_attempt("job", 2, f.touched);
  EXPECT_EQ(f.count_removing_slices(), 20);
}

TEST(StoreKeys, WritersCannotOutrunTheRemoval) {
  BulkStore f;
  for (int i = 0; i < 5; ++i) {
    f.fill(0, 1000);
    f.call(v1::STORE_CLEAR);
  }
  EXPECT_EQ(f.count_removing_slices(), 10);
}

TEST(StoreKeys, AListShowsTheKeysOfItsStart) {
  struct OpenList {
    std::unique_ptr<KeyListing> keys;
    std::string expected, got;
  };
  BulkStore f;
  Random random(1);
  std::array<OpenList, 3> lists;
  int sliced = 0;
  for (uint64_t step = 0; step < 1000; ++step) {
    change_bulk_store(f, step);
    f.call(v1::STORE_DELETE, {std::to_string(random.below(1000))});
    f.store.remove_ended(50);
    OpenList& list = lists[random.below(lists.size())];
    if (!list.keys) {
      list = {f.open_list(), f.ask(store_request(v1::STORE_LIST)).response, ""};
      v1::StoreResponse names;
      ASSERT_TRUE(names.ParseFromString(list.expected));
      ASSERT_TRUE(std::is_sorted(names.values().begin(), names.values().end()));
      ASSERT_EQ(f.call(v1::STORE_COUNT),
                names.values().empty() ? "-" : "#" + std::to_string(names.values_size()));
      continue;
    }
    sliced += list.got.empty() ? 0 : 1;
    list.got += list.keys->take_slice();
    if (!list.keys->is_done()) continue;
    ASSERT_TRUE(list.got == list.expected) << "step " << step;
    list = {};
  }
  EXPECT_GT(sliced, 50);
}

TEST(StoreKeys, AnswersAndDigestsAreThoseOfVersion6AndSoAreTheRowsAfterADowngrade) {
  BulkStore now, old(ClusterVersion::k6);
  Random random(2);
  int converted = 0;
  for (uint64_t step = 0; step < 1200; ++step) {
    SCOPED_TRACE(step);
    ASSERT_EQ(change_bulk_store(now, step), change_bulk_store(old, step));
    if (random.below(4) == 0) now.store.remove_ended(200);
    if (random.below(6) == 0) now.restart();
    ASSERT_EQ(now.store.digest(), old.store.digest());
    ASSERT_TRUE(now.store.use() == old.store.use());
    if (random.below(25) != 0) continue;
    for (BulkStore* f : {&now, &old}) f->write_rows();
    converted += now.engine.rows() != old.engine.rows() ? 1 : 0;
    const auto version = static_cast<ClusterVersion>(4 + random.below(3));
    for (BulkStore* f : {&now, &old}) f->change_in_place(version);
    ASSERT_TRUE(now.engine.rows() == old.engine.rows());
    uint64_t digest_of_rows = 0;
    for (const auto& [key, value] : now.engine.rows()) digest_of_rows += row_hash(key, value);
    ASSERT_EQ(now.store.digest(), digest_of_rows);
    now.change_in_place(since::kIncrementalStores);
    old.change_in_place(ClusterVersion::k6);
  }
  EXPECT_GT(converted, 15);
}

}  // namespace
}  // namespace rallypoint::rendezvous
