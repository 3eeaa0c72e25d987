// When the keys of attempt 0 end in cluster version 5: with their job or their last client, unless they are
// kept.
#include "raft/base/random.h"
#include "tests/server/training/state/store_lifetime_support.h"
#include "tests/support/message_text.h"

namespace rallypoint::server {
namespace {

using enum ClusterVersion;

TEST_F(StoreLifetime, AStoreEndsWithItsJobHoweverThatEnds) {
  for (const char* run : {"succeeds", "abandoned", "cancelled", "no job"}) write("k", run);
  join("succeeds");
  join("abandoned");
  submit("cancelled");
  leave("abandoned", false);
  EXPECT_EQ(keys("abandoned"), "k") << "only a round has ended";
  leave("succeeds", true);
  cancel("cancelled");
  EXPECT_EQ(keys("succeeds") + keys("cancelled"), "--");
  restart();
  advance(kMoreThanAWeek);
  EXPECT_EQ(keys("abandoned"), "-");
  advance(kMoreThanAWeek);
  EXPECT_EQ(keys("no job"), "k");
  send(store_request(v1::STORE_DELETE, {"k"}), "no job");
  EXPECT_EQ(state->store().bytes(), 0U);
  EXPECT_TRUE(store_rows().empty());
}

TEST_F(StoreLifetime, BeforeVersion5AStoreOutlivesItsJobAndKeepIsIgnored) {
  change_version(k4);
  submit();
  write("k");
  const auto rows = store_rows();
  EXPECT_EQ(send(store_request(v1::STORE_SET, {"k"}, {"v"}), "job", true).response, "");
  cancel();
  advance(kMoreThanAWeek);
  EXPECT_EQ(store_rows(), rows);
  EXPECT_EQ(rows.size(), 1U);
}

TEST_F(StoreLifetime, WhatIsWrittenAfterTheEndOutlivesTheJob) {
  submit();
  cancel();
  advance(Duration::seconds(1));
  write("late");
  cancel();
  restart();
  advance(kMoreThanAWeek);
  EXPECT_EQ(state->jobs().find("job"), nullptr);
  EXPECT_EQ(keys(), "late");
}

TEST_F(StoreLifetime, AQueuedJobExpiresWithItsStoreOnlyWhenNobodyWritesToIt) {
  submit();
  for (int i = 0; i < 10; ++i) {
    write("k");
    advance(kMoreThanAWeek);
    restart();
    EXPECT_EQ(state->jobs().find("job")->row().state(), v1::JOB_QUEUED);
  }
  for (int i = 0; i < 3; ++i) advance(kMoreThanAWeek);
  EXPECT_EQ(state->jobs().find("job")->row().state(), v1::JOB_FAILED);
  EXPECT_TRUE(store_rows().empty());
}

TEST_F(StoreLifetime, ACompareSetKeepsOnlyWhatItWrites) {
  submit();
  for (const char* key : {"lost", "won"}) write(key);
  send(store_request(v1::STORE_COMPARE_SET, {"lost"}, {"other", "v"}), "job", true);
  send(store_request(v1::STORE_COMPARE_SET, {"won"}, {"v", "w"}), "job", true);
  cancel();
  EXPECT_EQ(keys(), "won");
}

TEST_F(StoreLifetime, ADeadPortDoesNotKeepTheStoreOfAnEndedJob) {
  submit();
  attach_and_write("k");
  advance(Duration::seconds(60));
  cancel();
  EXPECT_TRUE(store_rows().empty());
}

TEST_F(StoreLifetime, ALivePortStaysAttachedWhenTheJobEnds) {
  submit();
  attach_and_write("k");
  cancel();
  restart();
  EXPECT_EQ(keys(), "-");
  write("late");
  detach();
  EXPECT_TRUE(store_rows().empty());
}

TEST_F(StoreLifetime, KeptKeysAndQueuesStayUntilTheyAreDeletedOrCleared) {
  submit();
  write("kept", "job", true);
  write("deleted", "job", true);
  send(store_request(v1::STORE_ADD, {"counter"}, {}, 1), "job", true);
  send(store_request(v1::STORE_QUEUE_PUSH, {"kept queue"}, {"1", "2"}), "job", true);
  send(store_request(v1::STORE_QUEUE_PUSH, {"queue"}, {"1", "2"}));
  send(store_request(v1::STORE_DELETE, {"deleted"}));
  write("deleted");
  restart();
  attach_and_write("kept");
  detach();
  EXPECT_EQ(keys() + queue_length("kept queue") + queue_length("queue"), "counter,kept#2-");
  write("plain");
  cancel();
  advance(kMoreThanAWeek);
  restart();
  EXPECT_EQ(keys() + queue_length("kept queue"), "counter,kept#2");
  for (int i = 0; i < 2; ++i) send(store_request(v1::STORE_QUEUE_POP, {"kept queue"}));
  restart();
  EXPECT_EQ(list().stores(0).kept(), 2U);
  send(store_request(v1::STORE_CLEAR));
  EXPECT_TRUE(store_rows().empty());
}

TEST_F(StoreLifetime, KeysOfVersion1StayOnEveryWayToVersion5) {
  for (const auto& way :
       std::vector<std::vector<ClusterVersion>>{{k5}, {k4, k5}, {k2, k3, k4, k5}, {k5, k1, k5}}) {
    change_version(k1);
    write("old");
    send(store_request(v1::STORE_QUEUE_PUSH, {"queue"}, {"1"}));
    for (const ClusterVersion step : way) change_version(step);
    submit();
    attach_and_write("new");
    detach();
    EXPECT_EQ(keys(), "old") << "a relaunch must not find the keys of the last launch";
    restart();
    cancel();
    advance(kMoreThanAWeek);
    EXPECT_EQ(keys() + queue_length("queue"), "old#1");
    send(store_request(v1::STORE_CLEAR));
    EXPECT_TRUE(store_rows().empty());
  }
}

TEST_F(StoreLifetime, KeysOfAPortThatIsInUseDuringTheUpgradeEndWithItsLastClient) {
  change_version(k4);
  attach_and_write("k");
  change_version(k5);
  restart();
  detach();
  EXPECT_TRUE(store_rows().empty());
}

TEST_F(StoreLifetime, ADowngradeLeavesTheRowsOfVersion4AndKeptKeysUntilAPortWrites) {
  change_version(k4);
  join("job");
  write("k");
  const auto rows = store_rows();
  change_version(k5);
  change_version(k4);
  EXPECT_EQ(store_rows(), rows);
  leave("job", true);
  change_version(k5);
  attach_and_write("new");
  change_version(k4);
  restart();
  detach();
  EXPECT_EQ(keys(), "k,new");
  attach_and_write("newer");
  detach();
  EXPECT_EQ(keys(), "-") << "members of the older release apply this rule";
}

TEST_F(StoreLifetime, StoresThatVersion4HasLeftBehindDoNotCountForTheLimit) {
  change_version(k4);
  for (int i = 0; i < kStoresMax; ++i) write("k", "old" + std::to_string(i));
  EXPECT_EQ(set("k").message(),
            "there are 20000 runs with a worker store already; clear one that is not needed any more");
  change_version(k5);
  for (int i = 0; i < kStoresMax; ++i) write("k", "new" + std::to_string(i));
  send(store_request(v1::STORE_CLEAR), "old0");
  const Status refusal = set("k");
  EXPECT_EQ(refusal.code(), Code::kResourceExhausted);
  for (const char* command : {"rallypoint store list", "rallypoint store clear RUN"})
    EXPECT_NE(refusal.message().find(command), std::string::npos) << refusal;
  send(store_request(v1::STORE_CLEAR), "new0");
  write("k");
  EXPECT_EQ(list("", 5000).stores_size(), 1000);
}

TEST_F(StoreLifetime, TheListHasSizeAgeAndJobAndKeepsTheStoresOfARunOnOnePage) {
  const int64_t created = now.us;
  write("key", "b", true);
  write("key", "c");
  join("b");
  advance(Duration::seconds(1));
  send(store_request(v1::STORE_QUEUE_PUSH, {"q"}, {"1", "2"}), "b");
  restart();
  const auto page = list("a", 1);
  ASSERT_EQ(page.stores_size(), 2);
  EXPECT_TRUE(page.more());
  const std::string end = " created_wall_us: " + std::to_string(created) + " job_state: \"RUNNING\"";
  EXPECT_EQ(one_line_text(page.stores(0)), "run: \"b\" keys: 1 queue_items: 2 bytes: 8 kept: 1" + end);
  EXPECT_EQ(one_line_text(page.stores(1)), "run: \"b\" attempt: 1" + end);
  EXPECT_EQ(list("b", 1).stores(0).run(), "c");
  EXPECT_FALSE(list("b", 1).more());
}

/// The model knows each key with whether it is kept. restart() checks that rows and memory agree.
TEST_F(StoreLifetime, RandomLaunchesJobsAndVersionsLeaveExactlyTheKeptKeys) {
  std::map<std::string, bool> model;
  const auto end_unkept = [&] { std::erase_if(model, [](const auto& key) { return !key.second; }); };
  Random random(1);
  for (int step = 0; step < 1500 && !HasFailure(); ++step) {
    const std::string key(1, static_cast<char>('a' + random.below(6)));
    const uint64_t choice = random.below(20);
    if (choice < 8) {
      write(key, "job", choice < 3);
      model[key] = model[key] || choice < 3;
    } else if (choice < 13) {
      send(store_request(v1::STORE_DELETE, {key}));
      model.erase(key);
    } else if (choice < 16) {
      write(key);  // so that the write of the port changes the value
      attach_and_write(key);
      detach();
      model.try_emplace(key, false);
      end_unkept();
    } else if (choice < 18) {
      submit();
      cancel();
      advance(kMoreThanAWeek);
      end_unkept();
    } else if (choice == 18) {
      change_version(static_cast<ClusterVersion>(random.between(1, 4)));
      change_version(k5);
      for (auto& [name, is_kept] : model) is_kept = true;
    }
    if (random.chance(1, 3)) restart();
    std::string expected;
    for (const auto& [name, is_kept] : model) expected += (expected.empty() ? "" : ",") + name;
    EXPECT_EQ(keys(), model.empty() ? "-" : expected) << "step " << step;
  }
}

}  // namespace
}  // namespace rallypoint::server
