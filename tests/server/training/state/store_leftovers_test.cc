// From cluster version 6 on, the keys of attempt 0 outlast their job until they are in the way.
#include "raft/base/random.h"
#include "server/training/state/training_state.h"
#include "tests/server/state/quota_support.h"
#include "tests/server/training/state/store_lifetime_support.h"

namespace rallypoint::server {
namespace {

class Leftovers : public StoreLifetime {
 protected:
  void SetUp() override { change_version(ClusterVersion::k6); }

  void reopen(const std::string& run = "job") {
    v1::ReopenRequest request;
    request.set_run(run);
    ASSERT_EQ(apply(Kind::kReopen, request).status, Status::ok());
  }
  void run_to_end(const std::string& run = "job") {
    join(run);
    leave(run, true);
  }
  std::string pop() { return rendezvous::text_of(send(store_request(v1::STORE_QUEUE_POP, {"q"}))); }
  void push(const std::string& item) { send(store_request(v1::STORE_QUEUE_PUSH, {"q"}, {item})); }
  void end_with_megabytes(const std::string& job, int megabytes) {
    submit(job);
    for (int i = 0; i < megabytes / 8; ++i)
      send(store_request(v1::STORE_SET, {std::to_string(i)}, {std::string(8 << 20, 'v')}), job);
    cancel(job);
    advance(Duration::seconds(1));
  }
};

TEST_F(Leftovers, CanBeReadUntilTheRunIsLaunchedAgainOrTheJobIsForgotten) {
  for (const char* run : {"reopened", "forgotten", "cancelled"}) write("result", run);
  run_to_end("reopened");
  run_to_end("forgotten");
  submit("cancelled");
  cancel("cancelled");
  restart();
  EXPECT_EQ(keys("reopened") + keys("forgotten") + keys("cancelled"), "resultresultresult");
  reopen("reopened");
  join("cancelled");
  EXPECT_EQ(keys("reopened") + keys("forgotten") + keys("cancelled"), "-result-");
  advance(kMoreThanAWeek);
  EXPECT_EQ(keys("forgotten"), "-");
  EXPECT_EQ(state->store().bytes(), 0U);
  EXPECT_EQ(state->store().use().leftover_bytes, 0);
}

TEST_F(Leftovers, WhatADriverWritesAfterTheEndReachesTheNextLaunch) {
  for (const char* key : {"result", "same value"}) write(key);
  write("kept", "job", true);
  send(store_request(v1::STORE_ADD, {"launches"}, {}, 1));
  for (const char* item : {"old 1", "old 2"}) push(item);
  run_to_end();
  for (const char* key : {"input", "same value"}) write(key);
  EXPECT_EQ(rendezvous::text_of(send(store_request(v1::STORE_ADD, {"launches"}, {}, 0))), "1,#1");
  EXPECT_EQ(rendezvous::text_of(send(store_request(v1::STORE_ADD, {"launches"}, {}, 5))), "5,#5");
  push("new");
  EXPECT_THAT(pop(), testing::HasSubstr("old 1"));
  restart();
  reopen();
  restart();
  EXPECT_EQ(keys() + queue_length("q"), "input,kept,launches,same value#1");
  EXPECT_THAT(pop(), testing::HasSubstr("new"));
}

TEST_F(Leftovers, OfTcpStoreClientsEndWithTheLastClient) {
  submit();
  attach_and_write("k");
  cancel();
  EXPECT_EQ(keys(), "k");
  detach();
  EXPECT_TRUE(store_rows().empty());

  join("job");
  leave("job", false);
  attach_and_write("k");
  advance(Duration::seconds(60));
  cancel();
  EXPECT_EQ(keys(), "-") << "the member of the port has died";
}

TEST_F(Leftovers, OfTheOldestJobsGoAtTheLimitAndThoseOfAHugeJobAtOnce) {
  for (const char* job : {"z oldest", "a newer"}) end_with_megabytes(job, 104);
  end_with_megabytes("huge", 264);
  EXPECT_EQ(keys("huge"), "-");
  EXPECT_TRUE(state->store().has_leftovers("z oldest"));
  end_with_megabytes("newest", 104);
  EXPECT_EQ(keys("z oldest"), "-");
  EXPECT_NE(state->jobs().find("z oldest"), nullptr);
  EXPECT_TRUE(state->store().has_leftovers("a newer") && state->store().has_leftovers("newest"));
}

TEST_F(Leftovers, DoNotCountForTheLimitOfStores) {
  write("result");
  push("item");
  run_to_end();
  for (int i = 0; i < kStoresMax; ++i) write("k", std::to_string(i));
  EXPECT_THAT(pop(), testing::HasSubstr("item"));
  EXPECT_EQ(set("input").code(), Code::kResourceExhausted);
  EXPECT_EQ(keys(), "result");
}

TEST_F(Leftovers, TheMembersOptionKeepsKeysFromVersion6On) {
  pb::RallyWrite command;
  command.set_kind(static_cast<uint32_t>(Kind::kStoreCall));
  v1::StoreRequest request = store_request(v1::STORE_SET, {"k"}, {"v"});
  request.set_run("job");
  command.set_request(request.SerializeAsString());
  command.set_keep(true);
  for (const ClusterVersion at : {ClusterVersion::k5, ClusterVersion::k6}) {
    change_version(at);
    EXPECT_EQ(state->apply(command, {now, now.us, 1, version}, last_touched).status, Status::ok());
    EXPECT_EQ(list().stores(0).kept(), at == ClusterVersion::k6 ? 1U : 0U);
  }
}

/// The same log runs in versions 5 and 6.
TEST(LeftoversModel, ALaunchFindsWhatItWouldInVersion5AndQuotasCountTheSame) {
  using namespace quota_test;  // NOLINT: for the short forms of writes
  const std::string prefix = "/rallypoint/jobs/";
  StateReplica old({}, ClusterVersion::k5), now({}, ClusterVersion::k6);
  const auto write = [&](const pb::Command& command) {
    EXPECT_EQ(now.write(command).code(), old.write(command).code());
  };
  const auto contents = [](const StateReplica& replica) {
    std::string text;
    for (const char* read : {"operation: STORE_LIST", "operation: STORE_QUEUE_LENGTH keys: 'q'",
                             "operation: STORE_GET no_wait: true keys: ['a', 'b', 'c', 'd', 'e']"})
      text += rally_of(*replica.machine)
                  .ask(Kind::kStoreCall, encoded<v1::StoreRequest>(std::string("run: 'job' ") + read))
                  .response;
    return text;
  };
  write(set_quota(prefix, "keys: 6 stores: 1"));
  Random random(1);
  int launches_with_leftovers = 0;
  for (int step = 0; step < 2000 && !HasFailure(); ++step) {
    const std::string key(1, static_cast<char>('a' + random.below(5)));
    const uint64_t choice = random.below(20);
    if (choice >= 4 && choice < 8) {
      constexpr std::pair<const char*, const char*> kChanges[] = {{"ADD", "amount: 2"},
                                                                  {"BARRIER", "amount: 1"},
                                                                  {"APPEND", "values: '1'"},
                                                                  {"COMPARE_SET", "values: ['', '7']"}};
      const auto [operation, rest] = kChanges[choice - 4];
      write(store("job", operation, "keys: '" + key + "' " + rest));
    } else if (choice < 4) {
      write(store("job", "SET", "keys: '" + key + "' values: 'v' keep: " + (choice == 0 ? "true" : "false")));
    } else if (choice < 10) {
      write(store("job", "QUEUE_PUSH", "keys: 'q' values: 'v'"));
    } else if (choice < 12) {
      write(store("job", "DELETE", "keys: '" + key + "'"));
    } else if (choice < 13) {
      write(store_set("other", key, 1));
      write(store("other", "CLEAR"));
    } else if (choice < 16) {
      launches_with_leftovers += rally_of(*now.machine).store().has_leftovers("job") ? 1 : 0;
      write(rally<v1::ReopenRequest>(Kind::kReopen, "run: 'job'"));
      write(quota_test::join("job", "a"));
      EXPECT_EQ(contents(now), contents(old)) << "step " << step;
    } else if (choice < 19) {
      write(move_job("job", "CANCELLED"));
    } else {
      const uint64_t digest = now.machine->digest();
      now.reopen();
      EXPECT_EQ(now.machine->digest(), digest);
    }
    SpaceUse use = now.use(prefix);
    use.leftover_bytes = 0;
    // The records of rounds have more fields in version 6.
    use.bytes -= static_cast<int64_t>(rally_of(*now.machine).jobs().open_bytes() -
                                      rally_of(*old.machine).jobs().open_bytes());
    EXPECT_TRUE(use == old.use(prefix)) << "step " << step;
  }
  EXPECT_GT(launches_with_leftovers, 50);
}

TEST(LeftoversModel, AChangeOfVersionCountsEachStoreOnceAndADowngradeRemovesThem) {
  using namespace quota_test;  // NOLINT: for the short forms of writes
  for (const char* to : {"5.0", "4.0"}) {
    StateReplica replica;
    const auto expect_same_after_restart = [&] {
      const uint64_t digest = replica.machine->digest();
      replica.reopen();
      EXPECT_EQ(replica.machine->digest(), digest);
    };
    for (const auto& command :
         {set_quota("/rallypoint/", "keys: 9"), submit("job"), store_set("job", "result", 1)})
      EXPECT_EQ(replica.write(command), Status::ok());
    replica.apply({}, ClusterVersion::k6);
    EXPECT_EQ(replica.use("/rallypoint/").keys, 1);
    expect_same_after_restart();
    const auto downgrade = quota_test::v3<etcdserverpb::DowngradeRequest>(
        V3WriteKind::kDowngrade, std::string("action: ENABLE version: '") + to + "'");
    for (const auto& command : {move_job("job", "CANCELLED"), store_set("job", "input", 1), downgrade})
      EXPECT_EQ(replica.write(command), Status::ok());
    EXPECT_TRUE(rally_of(*replica.machine).store().has_leftovers("job"));
    replica.apply({});
    EXPECT_EQ(rally_of(*replica.machine).store().bytes(), std::string("input").size() + 1);
    expect_same_after_restart();
    for (const auto& [key, value] : replica.engine->rows())
      EXPECT_FALSE(key.starts_with(rendezvous::StoreTable::prefix_of("job", 0) + 'y'))
          << "older releases refuse it";
  }
}

}  // namespace
}  // namespace rallypoint::server
