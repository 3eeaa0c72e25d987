// With workers the hub never reads the engine, and tells the same as without them.
#include "raft/base/damaged_data.h"
#include "raft/base/random.h"
#include "storage/mvcc/row.h"
#include "tests/storage/watch/support.h"

namespace rallypoint::watch {
namespace {

using namespace testing;
using ::testing::ElementsAre;
using ::testing::EndsWith;
using ::testing::IsEmpty;

/// Its cache keeps nothing, unless a size is given.
struct StoreWithWorkers : Store {
  explicit StoreWithWorkers(WatchHub::Settings settings = {.prefetch_bytes = 64 << 10},
                            size_t cache_bytes = 0)
      : Store(settings, {.cache_bytes_max = cache_bytes}) {
    engine->on_read = [] { ADD_FAILURE() << "the hub's thread has read the engine"; };
  }
  std::vector<std::string> told_after_work() {
    std::vector<std::string> lines = told();
    while (work())
      for (std::string& line : told()) lines.push_back(std::move(line));
    return lines;
  }
  void lose_row(const mvcc::Revision& revision) {
    storage::WriteBatch batch;
    batch.erase(mvcc::row_key(revision, false));
    ASSERT_TRUE(engine->write(batch).is_ok());
  }
};

TEST(WatchWorkers, AStreamWaitsInOrderAndItsWatcherSurvivesACompaction) {
  StoreWithWorkers store;
  store.put("a", "1");
  store.watch(1, {.key = "a", .prev_kv = true});
  store.watch(2, {.key = "a"});
  store.put("a", "2");
  store.put("a", "3");
  store.ask_progress(1);
  store.mark_compacted(4);
  store.engine->on_read = [] {};
  while (*store.keyspace->compact_slice(10)) store.write();
  EXPECT_THAT(store.told(), ElementsAre("1/0 created @2", "2/0 created @2", "2/0 @3 a=2", "2/0 @4 a=3"));
  store.work([is_first = true]() mutable { return !std::exchange(is_first, false); });
  EXPECT_THAT(store.told(), IsEmpty());
  EXPECT_THAT(store.told_after_work(), ElementsAre("1/0 @3 a=2<1", "1/0 @4 a=3<2", "1/-1 @4"));
  while (*store.keyspace->compact_slice(10)) store.write();
  EXPECT_FALSE(store.keyspace->has_rows_to_delete());
}

TEST(WatchWorkers, LiveStreamsAreToldExactlyWhatTheyAreToldWithoutWorkers) {
  Random random(1);
  Store plain({.fragment_bytes = 100});
  StoreWithWorkers cold({.fragment_bytes = 100, .prefetch_bytes = 4096});
  cold.engine->on_read = [] {};  // Compaction reads its summaries.
  std::map<Store*, std::map<StreamId, std::vector<std::string>>> told;
  for (int step = 0; step <= 2000; ++step) {
    const std::string key(1, static_cast<char>('a' + random.below(5))), value(random.below(80), 'v');
    const uint64_t what = step < 10 ? 0 : random.below(40), stream = 1 + random.below(3);
    for (Store* store : {&plain, static_cast<Store*>(&cold)}) {
      if (what == 0) store->watch(stream, {key, "z", 0, 0, step % 3 != 0, true, step % 2 == 0});
      if (what == 1) store->cancel(stream, step % 8);
      if (what == 2) store->ask_progress(stream);
      if (what == 3) store->erase(key, "e");
      if (what == 4) store->txn({key + "=" + value, "x=" + value, "y-"});
      if (what == 5 && store->keyspace->compacted() < store->keyspace->revision())
        store->compact(store->keyspace->revision());
      if (what > 5) store->put(key, value + std::to_string(step));
      store->work([&] { return step == 2000 || random.chance(1, 4); });
      for (const auto& [id, response] : store->output()) told[store][id].push_back(show(id, response));
    }
  }
  EXPECT_GT(told[&cold][1].size(), 1000U);
  EXPECT_TRUE(told[&cold] == told[&plain]);
}

TEST(WatchWorkers, WatchersThatAreBehindGetEveryEventAndReachThePresentBesideWrites) {
  for (uint64_t seed = 1; seed <= 10; ++seed) {
    Random random(seed);
    StoreWithWorkers store({.catch_up_bytes = 2000, .prefetch_bytes = size_t{32 << 10} << random.below(3)});
    std::vector<std::string> events;  // of one watcher from the first revision on
    std::vector<size_t> events_before = {0, 0};
    std::map<std::string, std::string> values;
    const auto write = [&] {
      events_before.push_back(events.size());
      std::vector<std::string> operations;
      for (uint64_t left = random.chance(1, 30) ? 40 : 1; left > 0; --left) {
        const std::string key = "k" + std::to_string(left * 10 + random.below(10));
        const std::string value = std::to_string(events.size()) + std::string(random.below(200), 'v');
        operations.push_back(key + "=" + value);
        events.push_back(operations.back() + (values.contains(key) ? "<" + values[key] : "!"));
        values[key] = value;
      }
      store.txn(operations);
    };
    for (int i = 0; i < 200; ++i) write();
    std::map<StreamId, std::vector<std::string>> told;
    for (const StreamId start : {uint64_t{2}, 3 + random.below(100), 103 + random.below(90)})
      store.watch(start,
                  {.key = "k", .range_end = "l", .start = static_cast<int64_t>(start), .prev_kv = true});
    for (int turn = 0; store.hub.slow_watchers() > 0 || !store.reads.empty(); ++turn) {
      ASSERT_LT(turn, 3000) << seed;
      if (store.hub.slow_watchers() > 0) write();
      for (int slice = 0; slice < 8; ++slice)
        ASSERT_TRUE(store.hub.catch_up(*store.keyspace, {}, {}).is_ok());
      store.work([&] { return random.chance(1, 2); });
      for (const auto& [start, response] : store.output())
        for (const auto& event : response.events()) told[start].push_back(show(event));
    }
    ASSERT_EQ(told.size(), 3U);
    for (const auto& [start, lines] : told)
      ASSERT_TRUE(std::ranges::equal(lines, std::span(events).subspan(events_before[start]))) << seed;
  }
}

TEST(WatchWorkers, AWatchedKeyKeepsItsNewestRowInTheCache) {
  StoreWithWorkers store({.prefetch_bytes = 64 << 10}, 40'000);
  store.watch(1, {.key = "a", .range_end = "c", .prev_kv = true});
  const std::string value(1000, 'v');
  store.put("b", value);
  for (int round = 0; round < 30; ++round) {
    store.put("a", value);
    for (int i = 0; i < 20; ++i) store.put("unwatched", value);
  }
  store.put("b", value);
  EXPECT_FALSE(store.work());
}

TEST(WatchWorkers, ALostRowStopsTheMemberBeforeAWatcherHearsOfAnythingLater) {
  for (const bool is_behind : {false, true}) {
    StoreWithWorkers store;
    store.txn({"a=1", "b=1"});
    store.lose_row({2, 1});
    store.watch(1, {.key = "b", .start = is_behind ? 2 : 0, .prev_kv = !is_behind});
    store.put("b", "2");
    EXPECT_THAT(store.told(), ElementsAre("1/0 created @2"));
    store.work();
    EXPECT_THAT(store.output(), IsEmpty());
    EXPECT_TRUE(store.hub.has_work());
    const Status status = store.hub.catch_up(*store.keyspace, {}, {}).status();
    EXPECT_EQ(status.code(), Code::kDataLoss);
    EXPECT_THAT(status.message(), EndsWith(kDamagedDataAdvice));
    EXPECT_THAT(store.output(), IsEmpty());
  }
}

}  // namespace
}  // namespace rallypoint::watch
