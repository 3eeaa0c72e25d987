#include "rendezvous/store/worker_store.h"

#include <gmock/gmock.h>

#include "tests/rendezvous/store/store_support.h"

namespace rallypoint::rendezvous {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;

TEST(WorkerStore, KeysAreSetReadCountedListedAndDeleted) {
  StoreFixture f;
  EXPECT_EQ(f.call(v1::STORE_SET, {"a", "b"}, {"1", "2"}), "-");
  EXPECT_EQ(f.call(v1::STORE_GET, {"b", "a"}), "2,1,found");
  EXPECT_EQ(f.call(v1::STORE_CHECK, {"a", "b"}), "found");
  EXPECT_EQ(f.call(v1::STORE_CHECK, {"a", "c"}), "-");
  EXPECT_EQ(f.call(v1::STORE_COUNT), "#2");
  EXPECT_EQ(f.call(v1::STORE_LIST), "a,b");
  EXPECT_EQ(f.call(v1::STORE_DELETE, {"a"}), "found");
  EXPECT_EQ(f.call(v1::STORE_DELETE, {"a"}), "-");
  EXPECT_EQ(f.call(v1::STORE_COUNT), "#1");
}

TEST(WorkerStore, AShortValueComesAlongWithAWaitForItsKey) {
  StoreFixture f;
  f.call(v1::STORE_SET, {"k", "long"}, {"v", std::string(4097, 'x')});
  f.call(v1::STORE_QUEUE_PUSH, {"q"}, {"item"});
  auto wait = store_request(v1::STORE_WAIT, {"k"});
  EXPECT_EQ(text_of(f.ask(wait)), "found");
  wait.set_with_value(true);
  EXPECT_EQ(text_of(f.ask(wait)), "v,found");
  for (const char* key : {"long", "q"}) {
    wait.set_keys(0, key);
    EXPECT_EQ(text_of(f.ask(wait)), "found") << key;
  }
}

TEST(WorkerStore, AnythingIsAKeyOrAValue) {
  StoreFixture f;
  const std::string odd("\0/\xff\n", 4);
  EXPECT_EQ(f.call(v1::STORE_SET, {odd, ""}, {"", odd}), "-");
  f.restart();
  EXPECT_EQ(f.call(v1::STORE_GET, {""}), odd + ",found");
  EXPECT_EQ(f.call(v1::STORE_CHECK, {odd}), "found");
}

TEST(WorkerStore, AddReadsTextAsStrtollDoes) {
  StoreFixture f;
  EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}, {}, 5), "5,#5");
  EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}, {}, -7), "-2,#-2");
  EXPECT_EQ(f.call(v1::STORE_GET, {"n"}), "-2,found");
  EXPECT_EQ(f.call(v1::STORE_SET, {"n"}, {" 12abc"}), "-");
  EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}, {}, 1), "13,#13");
  EXPECT_EQ(f.call(v1::STORE_SET, {"n"}, {"+4"}), "-");
  EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}, {}, 1), "5,#5");
  for (const char* bad : {"", "abc", "9223372036854775808", "- 1", "+-1"}) {
    EXPECT_EQ(f.call(v1::STORE_SET, {"n"}, {bad}), "-");
    EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}, {}, 1), "FailedPrecondition") << bad;
    EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}, {}, 0), "FailedPrecondition") << bad;
    EXPECT_EQ(f.call(v1::STORE_GET, {"n"}), std::string(bad) + ",found");
  }
  EXPECT_EQ(f.call(v1::STORE_SET, {"n"}, {"9223372036854775807"}), "-");
  EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}, {}, 1), "-9223372036854775808,#-9223372036854775808");
}

TEST(WorkerStore, AddOfNothingCostsALogEntryOnlyIfItMakesTheKey) {
  StoreFixture f;
  EXPECT_EQ(text_of(f.ask(store_request(v1::STORE_ADD, {"n"}))), "log");
  EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}), "0");
  EXPECT_EQ(text_of(f.ask(store_request(v1::STORE_ADD, {"n"}))), "0");
  EXPECT_EQ(f.call(v1::STORE_COUNT), "#1");
}

TEST(WorkerStore, CompareSetAnswersAsTorchsOwnServer) {
  StoreFixture f;
  EXPECT_EQ(f.call(v1::STORE_COMPARE_SET, {"k"}, {"old", "new"}), "old");
  EXPECT_EQ(f.call(v1::STORE_CHECK, {"k"}), "-");
  EXPECT_EQ(f.call(v1::STORE_COMPARE_SET, {"k"}, {"", "a"}), "a,found");
  EXPECT_EQ(f.call(v1::STORE_COMPARE_SET, {"k"}, {"b", "c"}), "a");
  EXPECT_EQ(f.call(v1::STORE_COMPARE_SET, {"k"}, {"a", ""}), ",found");
  EXPECT_EQ(f.call(v1::STORE_COMPARE_SET, {"k"}, {"", "d"}), "d,found");
  EXPECT_THAT(f.touched, ElementsAre(::testing::EndsWith("k")));
}

TEST(WorkerStore, AppendMakesOrLengthens) {
  StoreFixture f;
  EXPECT_EQ(f.call(v1::STORE_APPEND, {"k"}, {"a"}), "-");
  EXPECT_EQ(f.call(v1::STORE_APPEND, {"k"}, {"b"}), "-");
  EXPECT_EQ(f.call(v1::STORE_GET, {"k"}), "ab,found");
}

TEST(WorkerStore, AWaitEndsWhenAllThatWasMissingHasBeenThere) {
  StoreFixture f;
  f.call(v1::STORE_SET, {"have"}, {"1"});
  const Answer waits = f.ask(store_request(v1::STORE_WAIT, {"have", "b", "a"}));
  ASSERT_EQ(text_of(waits), "wait");
  EXPECT_THAT(waits.waits_for, HasSubstr("key 'b' of run 'job'"));
  // What was there may go meanwhile.
  f.call(v1::STORE_DELETE, {"have"});
  v1::StoreRequest rest;
  ASSERT_TRUE(rest.ParseFromString(waits.ask_with));
  EXPECT_THAT(rest.keys(), ElementsAre("b", "a"));
  f.call(v1::STORE_SET, {"b"}, {""});
  EXPECT_THAT(f.touched, ElementsAre(waits.keys.front()));
  const Answer still = f.ask(rest);
  ASSERT_EQ(text_of(still), "wait");
  ASSERT_TRUE(rest.ParseFromString(still.ask_with));
  f.call(v1::STORE_SET, {"a"}, {""});
  EXPECT_EQ(text_of(f.ask(rest)), "found");
  EXPECT_EQ(f.call(v1::STORE_WAIT), "found") << "for nothing";
}

TEST(WorkerStore, GetWaitsForWhatIsMissingUnlessToldNotTo) {
  StoreFixture f;
  EXPECT_EQ(f.call(v1::STORE_GET, {"a"}), "wait");
  v1::StoreRequest request = store_request(v1::STORE_GET, {"a", "b"});
  request.set_no_wait(true);
  f.call(v1::STORE_SET, {"b"}, {"2"});
  EXPECT_EQ(f.call(request), ",2");
}

TEST(WorkerStore, QueuesAreInOrderAndPopWaits) {
  StoreFixture f;
  EXPECT_EQ(f.call(v1::STORE_QUEUE_POP, {"q"}), "wait");
  EXPECT_EQ(f.call(v1::STORE_QUEUE_PUSH, {"q"}, {"a", "b"}), "#2");
  EXPECT_EQ(f.call(v1::STORE_QUEUE_PUSH, {"q"}, {"c"}), "#3");
  f.restart();
  EXPECT_EQ(f.call(v1::STORE_QUEUE_LENGTH, {"q"}), "#3");
  EXPECT_EQ(f.call(v1::STORE_CHECK, {"q"}), "found") << "wait and check see queues";
  EXPECT_EQ(f.call(v1::STORE_COUNT), "-") << "nobody else does";
  EXPECT_EQ(f.call(v1::STORE_DELETE, {"q"}), "-");
  EXPECT_EQ(f.call(v1::STORE_QUEUE_POP, {"q"}), "a,#3,found");
  f.restart();
  EXPECT_EQ(f.call(v1::STORE_QUEUE_PUSH, {"q"}, {"d"}), "#3");
  f.restart();
  EXPECT_EQ(f.call(v1::STORE_QUEUE_POP, {"q"}), "b,#3,found");
  EXPECT_EQ(f.call(v1::STORE_QUEUE_POP, {"q"}), "c,#2,found");
  EXPECT_EQ(f.call(v1::STORE_QUEUE_POP, {"q"}), "d,#1,found");
  v1::StoreRequest request = store_request(v1::STORE_QUEUE_POP, {"q"});
  request.set_no_wait(true);
  EXPECT_EQ(f.call(request), "-");
  f.restart();
  EXPECT_EQ(f.rows(), 0u);
}

TEST(WorkerStore, WhoLosesTheItemThatItWasWokenForWaitsOn) {
  StoreFixture f;
  f.call(v1::STORE_QUEUE_PUSH, {"q"}, {"a"});
  EXPECT_EQ(text_of(f.ask(store_request(v1::STORE_QUEUE_POP, {"q"}))), "log");
  EXPECT_EQ(text_of(f.apply(store_request(v1::STORE_QUEUE_POP, {"q"}))), "a,#1,found");
  EXPECT_EQ(text_of(f.apply(store_request(v1::STORE_QUEUE_POP, {"q"}))), "wait");
}

TEST(WorkerStore, ABarrierLetsAllGoWithTheLast) {
  StoreFixture f;
  const v1::StoreRequest request = store_request(v1::STORE_BARRIER, {"b"}, {}, 3);
  EXPECT_EQ(f.call(request), "wait");
  const Answer second = f.apply(request);
  EXPECT_EQ(second.waits_for, "barrier 'b': 2 of 3 have come");
  EXPECT_EQ(text_of(f.ask(request)), "wait") << "asking does not count";
  EXPECT_EQ(f.call(request), "#3,found");
  EXPECT_THAT(f.touched, ElementsAre(second.keys.front()));
  EXPECT_EQ(text_of(f.ask(request)), "#3,found");
  EXPECT_EQ(f.call(v1::STORE_GET, {"b"}), "3,found");
}

TEST(WorkerStore, ARequestOfAnotherAttemptIsRefused) {
  StoreFixture f;
  v1::StoreRequest request = store_request(v1::STORE_SET, {"k"}, {"v"});
  request.set_attempt(7);
  EXPECT_THAT(f.apply(request).status.message(), HasSubstr("attempt 7 of run 'job' is over, or has never begun"));
  f.store.begin_attempt("job", 7, f.touched);
  EXPECT_EQ(f.call(request), "-");
  f.restart();
  f.store.begin_attempt("job", 9, f.touched);
  EXPECT_THAT(f.apply(request).status.message(), HasSubstr("is over: attempt 9 is under way"));
  EXPECT_EQ(f.call(request), "FailedPrecondition");
  EXPECT_EQ(text_of(f.ask(request)), "FailedPrecondition");
  request.set_attempt(10);
  EXPECT_THAT(f.apply(request).status.message(), HasSubstr("has not begun: attempt 9 is under way"));
  f.store.begin_attempt("job", 8, f.touched);
  EXPECT_EQ(f.store.attempt_of("job"), 9u) << "attempts never go back";
}

TEST(WorkerStore, AnAttemptTakesItsTableWithItAndTellsWhoWaits) {
  StoreFixture f;
  f.store.begin_attempt("job", 3, f.touched);
  v1::StoreRequest request = store_request(v1::STORE_SET, {"k"}, {"v"});
  request.set_attempt(3);
  f.call(request);
  f.call(v1::STORE_SET, {"loose"}, {"v"});
  request = store_request(v1::STORE_WAIT, {"never"});
  request.set_attempt(3);
  const Answer waits = f.ask(request);
  ASSERT_EQ(text_of(waits), "wait");
  f.restart();
  f.touched.clear();
  f.store.end_attempt("job", 2, f.touched);
  EXPECT_TRUE(f.touched.empty());
  f.store.end_attempt("job", 3, f.touched);
  ASSERT_EQ(f.touched.size(), 1u);
  EXPECT_THAT(waits.keys, ::testing::Contains(f.touched.front()));
  EXPECT_EQ(text_of(f.ask(request)), "FailedPrecondition");
  f.restart();
  EXPECT_EQ(f.rows(), 1u) << "attempt 0 has a life of its own";
  EXPECT_EQ(f.call(v1::STORE_CLEAR), "#1");
  f.restart();
  EXPECT_EQ(f.rows(), 0u);
  EXPECT_EQ(f.store.runs(), 0u);
}

TEST(WorkerStore, RunsDoNotSeeEachOther) {
  StoreFixture f;
  f.call(v1::STORE_SET, {"k"}, {"v"});
  v1::StoreRequest other = store_request(v1::STORE_CHECK, {"k"});
  other.set_run("job2");
  EXPECT_EQ(f.call(other), "-");
  other = store_request(v1::STORE_SET, {"k"}, {"other"});
  other.set_run("jo");
  EXPECT_EQ(f.call(other), "-");
  f.call(v1::STORE_CLEAR);
  f.restart();
  other = store_request(v1::STORE_GET, {"k"});
  other.set_run("jo");
  EXPECT_EQ(f.call(other), "other,found");
}

TEST(WorkerStore, BadRequestsNameTheField) {
  StoreFixture f;
  const auto error = [&](const v1::StoreRequest& request) { return f.apply(request).status.message(); };
  v1::StoreRequest request = store_request(v1::STORE_CHECK);
  request.set_run("");
  EXPECT_THAT(error(request), HasSubstr("run: has 0 bytes"));
  request = store_request(v1::STORE_CHECK);
  request.set_operation(static_cast<v1::StoreOperation>(99));
  EXPECT_THAT(error(request), HasSubstr("operation: 99 is none"));
  EXPECT_THAT(error(store_request(v1::STORE_SET, {"a"}, {"1", "2"})), HasSubstr("values: 2 given; STORE_SET takes as many as keys"));
  EXPECT_THAT(error(store_request(v1::STORE_SET)), HasSubstr("keys: 0 given; STORE_SET takes at least one"));
  EXPECT_THAT(error(store_request(v1::STORE_ADD, {"a", "b"})), HasSubstr("keys: 2 given; STORE_ADD takes 1"));
  EXPECT_THAT(error(store_request(v1::STORE_GET, {std::string(9000, 'k')})), HasSubstr("kkk...(9000 bytes)' is longer"));
  EXPECT_THAT(error(store_request(v1::STORE_BARRIER, {"a"})), HasSubstr("amount: 0"));
  EXPECT_EQ(f.store.apply(Kind::kStoreCall, "\xff", {}, f.touched).status.code(), Code::kInvalidArgument);
  EXPECT_EQ(f.store.runs(), 0u);
}

TEST(WorkerStore, WhatIsFullSaysSoAndChangesNothing) {
  WorkerStore::Limits limits;
  limits.table = {.entries_max = 2, .bytes_max = 100};
  limits.runs_max = 1;
  StoreFixture f(limits);
  EXPECT_EQ(f.call(v1::STORE_SET, {"a", "b", "c"}, {"1", "2", "3"}), "ResourceExhausted");
  EXPECT_EQ(f.call(v1::STORE_COUNT), "-");
  EXPECT_EQ(f.call(v1::STORE_SET, {"a"}, {std::string(100, 'x')}), "ResourceExhausted");
  EXPECT_EQ(f.store.runs(), 0u) << "nothing was written, so nothing is there";
  EXPECT_EQ(f.call(v1::STORE_SET, {"a"}, {"1"}), "-");
  EXPECT_EQ(f.call(v1::STORE_QUEUE_PUSH, {"q"}, {"1", "2"}), "ResourceExhausted");
  EXPECT_EQ(f.call(v1::STORE_QUEUE_PUSH, {"q"}, {"1"}), "#1");
  EXPECT_EQ(f.call(v1::STORE_ADD, {"n"}, {}, 1), "ResourceExhausted");
  v1::StoreRequest other = store_request(v1::STORE_SET, {"k"}, {"v"});
  other.set_run("other");
  EXPECT_THAT(f.apply(other).status.message(), HasSubstr("there are 1 runs with a worker store already"));
  f.restart();
}

TEST(WorkerStore, DamagedRowsAreFound) {
  StoreFixture f;
  f.call(v1::STORE_SET, {"k"}, {"v"});
  f.restart();
  for (const std::string& row : {std::string("w"), std::string("w\0\3job", 6), std::string("a") + "x"}) {
    storage::MemoryEngine engine;
    storage::WriteBatch batch;
    batch.put(row, "v");
    ASSERT_TRUE(engine.write(batch).is_ok());
    WorkerStore store;
    EXPECT_EQ(store.load(engine).code(), Code::kDataLoss);
  }
}

class StoreOfVersion3 : public ::testing::Test, protected StoreFixture {
 protected:
  void SetUp() override { change_version(ClusterVersion::k3); }
  void report(v1::StoreOperation operation, const std::string& port, int64_t period = 1, const std::string& process = "p") {
    EXPECT_EQ(call(operation, {port}, {process}, period), "-");
    restart();
  }
  void set() {
    v1::StoreRequest request = store_request(v1::STORE_SET, {"k"}, {"v"});
    request.set_from_port(true);
    call(request);
  }
  bool has_key() { return call(v1::STORE_CHECK, {"k"}) == "found"; }
  std::string call_in_attempt(v1::StoreOperation operation, const std::vector<std::string>& keys, const std::vector<std::string>& values = {}) {
    store.begin_attempt("job", 7, touched);
    v1::StoreRequest request = store_request(operation, keys, values);
    request.set_attempt(7);
    return call(request);
  }
};

TEST_F(StoreOfVersion3, ClientsThatOnlyReadRemoveNothing) {
  call(v1::STORE_SET, {"k"}, {"v"});
  report(v1::STORE_ATTACH, "a");
  report(v1::STORE_DETACH, "a");
  EXPECT_TRUE(has_key());
  EXPECT_EQ(rows(), 1u);
}

TEST_F(StoreOfVersion3, ClientsThatCameBeforeThisVersionKeepTheirKeysWhenTheirPortAttaches) {
  set();
  report(v1::STORE_RENEW, "a");
  EXPECT_TRUE(has_key());
}

TEST_F(StoreOfVersion3, KeysEndWithTheLastPort) {
  report(v1::STORE_ATTACH, "a");
  set();
  report(v1::STORE_ATTACH, "b");
  report(v1::STORE_DETACH, "a");
  EXPECT_TRUE(has_key());
  EXPECT_EQ(call(v1::STORE_CLEAR), "#1");
  set();
  report(v1::STORE_DETACH, "b");
  EXPECT_EQ(rows(), 0u);
}

TEST_F(StoreOfVersion3, ANewPeriodReplacesALostDetachAndLateReportsDoNothing) {
  report(v1::STORE_ATTACH, "a", 1);
  set();
  report(v1::STORE_ATTACH, "a", 2);
  EXPECT_FALSE(has_key());
  set();
  for (const auto late : {v1::STORE_ATTACH, v1::STORE_RENEW, v1::STORE_DETACH}) report(late, "a", 1);
  EXPECT_TRUE(has_key());
  report(v1::STORE_ATTACH, "a", 1, "restarted");
  EXPECT_FALSE(has_key());
}

TEST_F(StoreOfVersion3, AnOutageRemovesNoKeysAndADeadPortKeepsNone) {
  report(v1::STORE_ATTACH, "a");
  report(v1::STORE_ATTACH, "dead");
  set();
  moment.now = moment.now + Duration::seconds(3600);
  report(v1::STORE_RENEW, "a");
  report(v1::STORE_ATTACH, "b");
  report(v1::STORE_DETACH, "b");
  EXPECT_TRUE(has_key());
  report(v1::STORE_DETACH, "a");
  EXPECT_EQ(rows(), 0u);
  EXPECT_EQ(call(v1::STORE_RENEW, {"dead"}, {"p"}, 1), "found");
}

TEST_F(StoreOfVersion3, ARevocationOutlastsARestart) {
  call_in_attempt(v1::STORE_SET, {"k1"}, {"v"});
  EXPECT_EQ(call_in_attempt(v1::STORE_CACHE, {"k"}), "#1");
  restart();
  EXPECT_EQ(call_in_attempt(v1::STORE_FETCH, {"k", "k1", "k2"}), "v,#1");
  call_in_attempt(v1::STORE_DELETE, {"k1"});
  restart();
  EXPECT_EQ(store.runs_revoked_after(0), std::vector<std::string>{"job"});
  EXPECT_EQ(call_in_attempt(v1::STORE_CACHE, {"k"}), "-");
}

TEST_F(StoreOfVersion3, ADowngradeLeavesWhatAnOlderReleaseWouldHaveWritten) {
  report(v1::STORE_ATTACH, "a");
  call_in_attempt(v1::STORE_CACHE, {"k"});
  change_version(ClusterVersion::k2);
  EXPECT_EQ(store.runs_revoked_after(store.revocations() - 1).size(), 1u);
  EXPECT_EQ(call_in_attempt(v1::STORE_CACHE, {"k"}), "-");
  EXPECT_EQ(apply(store_request(v1::STORE_ATTACH, {"a"}, {"p"}, 1)).status.code(), Code::kInvalidArgument);
  restart();
  StoreFixture older;
  older.store.begin_attempt("job", 7, older.touched);
  older.restart();
  EXPECT_EQ(store.digest(), older.store.digest());
  EXPECT_EQ(rows(), older.rows());
}

TEST_F(StoreOfVersion3, ATableTakesAGlooGroupOf8192RanksOnlyFromVersion3On) {
  const uint64_t group_bytes = uint64_t{8192} * (8 * 8192 + 200);
  EXPECT_TRUE(StoreTable("job", 1).room_for(8192, 7 * group_bytes, limits.table).is_ok());
  // Each item counts with the name of its queue, so a small request asks for as much room as the group.
  const auto push = store_request(v1::STORE_QUEUE_PUSH, {std::string(8192, 'q')}, std::vector<std::string>(group_bytes / 8192));
  StoreFixture older;
  EXPECT_EQ(older.apply(push).status.code(), Code::kResourceExhausted);
  EXPECT_TRUE(apply(push).status.is_ok());
}

}  // namespace
}  // namespace rallypoint::rendezvous
