// The work for all watchers of a stream runs in slices, and events that come between two slices are right.
#include <map>
#include <set>

#include "storage/watch/hash_chains.h"
#include "tests/storage/watch/support.h"

namespace rallypoint::watch {
namespace {

class WatchWalks : public ::testing::Test {
 protected:
  static constexpr size_t kWatchers = 1000, kSteps = 64;

  /// Stream 1 gets the watchers 1 to 1000 of the key "a".
  void watch_many(bool wants_notes = false) {
    for (int64_t id = 1; id <= int64_t{kWatchers}; ++id)
      store.watch(1, {.key = "a", .id = id, .progress = wants_notes});
    store.told();
  }
  /// What is told until the hub has no work, without the ids of the watchers.
  std::map<std::string, size_t> count_told() {
    std::map<std::string, size_t> counts;
    for (const std::string& line : store.told()) ++counts[line.substr(line.find(' ') + 1)];
    return counts;
  }
  void install_snapshot_with(const std::string& value) {
    store.held = true;
    store.put("a", value);
    store.held = false;
    store.keyspace->take_events();
    store.write();
    store.hub.state_replaced(*store.keyspace, store.header, store.now);
  }

  testing::Store store{{.progress_every = Duration::seconds(10), .walk_steps = kSteps}};
};

TEST_F(WatchWalks, AClosedStreamIsSilentAtOnceAndFreedInSlices) {
  watch_many();
  store.hub.close(1);
  EXPECT_EQ(store.hub.streams(), 0U);
  EXPECT_GT(store.hub.watchers(), kWatchers - kSteps);
  store.watch(1, {.key = "a"});
  store.put("a", "1");
  EXPECT_THAT(store.told(), ::testing::ElementsAre("1/0 created @1", "1/0 @2 a=1!"));
  EXPECT_EQ(store.hub.watchers(), 1U);
  EXPECT_EQ(store.hub.slow_watchers(), 0U);
}

TEST_F(WatchWalks, ClosedWatchersDoNotPileUpWithoutSlices) {
  for (int round = 0; round < 20; ++round) {
    for (size_t i = 0; i < kWatchers; ++i) store.watch(1, {.key = "a"});
    store.hub.close(1);
  }
  EXPECT_LT(store.hub.watchers(), 2 * kWatchers);
}

TEST_F(WatchWalks, AStreamIsSentAwayAfterItsLastNote) {
  watch_many();
  store.watch(2, {.key = "a"});
  store.told();
  store.hub.send_last_notes(1, *store.keyspace, store.header, store.now);
  const size_t at_once = store.output().size();
  EXPECT_LT(at_once, 2 * kSteps);
  store.hub.send_last_notes(2, *store.keyspace, store.header, store.now);
  EXPECT_THAT(store.hub.take_notified(), ::testing::ElementsAre(2));
  EXPECT_EQ(at_once + store.told().size(), kWatchers + 1);
  EXPECT_THAT(store.hub.take_notified(), ::testing::ElementsAre(1));
}

TEST_F(WatchWalks, NotesComeInSlicesAndCompactionsShareThem) {
  watch_many(/*wants_notes=*/true);
  store.pass(11);
  store.tick();
  const size_t at_once = store.output().size();
  EXPECT_LT(at_once, 2 * kSteps);
  EXPECT_EQ(at_once + store.told().size(), kWatchers);
  for (int64_t revision = 2; revision < 50; ++revision) {
    store.put("b", "1");
    store.mark_compacted(revision);
  }
  const auto told = count_told();
  EXPECT_GE(told.at("@49"), kWatchers);
  EXPECT_LE(told.at("@49"), 2 * kWatchers);
}

TEST_F(WatchWalks, NoEventReachesAWatcherThatIsYetToBeCancelled) {
  watch_many();
  store.watch(1, {.key = "b"});
  store.told();
  const auto reason_for = [](std::string_view key, std::string_view) { return key == "a" ? "denied" : ""; };
  store.hub.cancel_if(1, reason_for, *store.keyspace, store.header, store.now);
  const size_t at_once = store.output().size();
  EXPECT_LT(at_once, kSteps);
  store.txn({"a=secret", "b=1"});
  EXPECT_EQ(count_told(),
            (std::map<std::string, size_t>{{"canceled @2: denied", kWatchers - at_once}, {"@2 b=1!", 1}}));
}

TEST_F(WatchWalks, ASecondChangeOfRightsReachesTheWatchersThatTheFirstHasPassed) {
  watch_many();
  const auto cancel_for = [&](const std::string& reason) {
    const auto reason_for = [reason](std::string_view, std::string_view) { return reason; };
    store.hub.cancel_if(1, reason_for, *store.keyspace, store.header, store.now);
  };
  cancel_for("");
  store.turn();
  cancel_for("denied");
  store.put("a", "secret");
  EXPECT_EQ(count_told(), (std::map<std::string, size_t>{{"canceled @2: denied", kWatchers}}));
}

TEST_F(WatchWalks, NoWatcherSkipsTheEventsOfTwoSnapshots) {
  watch_many();
  install_snapshot_with("1");
  EXPECT_LT(store.hub.slow_watchers(), kSteps);
  install_snapshot_with("2");
  store.ask_progress(1);
  store.put("a", "3");
  EXPECT_EQ(count_told(), (std::map<std::string, size_t>{{"@4 a=1! a=2 a=3", kWatchers}, {"@4", 1}}));
}

TEST_F(WatchWalks, AnEventAfterASnapshotFollowsThoseInIt) {
  watch_many();
  install_snapshot_with("1");
  store.ask_progress(1);
  EXPECT_THAT(store.output(), ::testing::IsEmpty());
  store.put("a", "2");
  EXPECT_EQ(count_told(), (std::map<std::string, size_t>{{"@3 a=1! a=2", kWatchers}, {"@3", 1}}));
}

TEST(HashChains, AWalkMissesNoElementWhileTheTableGrows) {
  struct Element {
    size_t number = 0;
    Element* next = nullptr;
    [[nodiscard]] size_t hash() const { return number * 0x9E3779B97F4A7C15U >> 32; }
  };
  std::vector<Element> elements(1000);
  HashChains<Element, &Element::next> table;
  const auto insert = [&] {
    elements[table.size()].number = table.size();
    table.insert(elements[table.size()]);
  };
  while (table.size() < 100) insert();
  std::set<size_t> seen;
  for (size_t bucket = 0; bucket < table.buckets(); ++bucket) {
    table.for_each_in(bucket, [&](const Element& element) { seen.insert(element.number); });
    for (int i = 0; i < 3 && table.size() < elements.size(); ++i) insert();
  }
  for (size_t number = 0; number < 100; ++number) EXPECT_TRUE(seen.contains(number)) << number;
  for (const Element& element : elements)
    EXPECT_EQ(table.find(element.hash(), [&](const Element& found) { return &found == &element; }), &element);
}

}  // namespace
}  // namespace rallypoint::watch
