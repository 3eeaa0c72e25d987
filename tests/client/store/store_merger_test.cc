#include "client/store/store_merger.h"

#include <algorithm>

#include "tests/client/store/agents_and_member.h"

namespace rallypoint::client {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;

class StoreMerging : public AgentsAndMember {
 protected:
  static size_t answered(const std::vector<Pending>& all) {
    return static_cast<size_t>(
        std::ranges::count_if(all, [](const Pending& each) { return each->has_value(); }));
  }
  std::vector<std::string> finish_all(const std::vector<Pending>& all) {
    std::vector<std::string> answers;
    answers.reserve(all.size());
    for (const Pending& each : all) answers.push_back(finish(each));
    return answers;
  }
};

TEST_F(StoreMerging, EachOfManyAddsGetsItsOwnSum) {
  calls = 0;
  std::vector<Pending> adds;
  for (int amount = 1; amount <= 600; ++amount) {
    adds.push_back(start(amount % 3 == 0 ? one : other, v1::STORE_ADD, {"n"}, {}, amount));
    if (amount % 200 == 0) run_millis(1);
  }
  std::map<int64_t, int64_t> amount_by_sum;
  for (size_t i = 0; i < adds.size(); ++i)
    amount_by_sum[std::stoll(finish(adds[i]))] = static_cast<int64_t>(i + 1);
  ASSERT_EQ(amount_by_sum.size(), 600u);
  int64_t total = 0;
  for (const auto& [sum, amount] : amount_by_sum) ASSERT_EQ(sum, total += amount);
  EXPECT_LE(calls, 6);
}

TEST_F(StoreMerging, AddsWrapAndOnlyThoseOfABadCounterFail) {
  ask(one, v1::STORE_SET, {"text", "high"}, {"x", std::to_string(INT64_MAX - 1)});
  const auto add = [&](const std::string& key) { return start(one, v1::STORE_ADD, {key}); };
  EXPECT_THAT(finish_all({add("high"), add("text"), add("high"), add("text")}),
              ElementsAre(std::to_string(INT64_MAX), HasSubstr("no 64-bit number"), std::to_string(INT64_MIN),
                          HasSubstr("no 64-bit number")));
}

TEST_F(StoreMerging, TwentyThousandRanksLeaveABarrierWhenTheLastHasCome) {
  constexpr int kRanks = 20'000;
  calls = 0;
  std::vector<Pending> ranks;
  for (int rank = 1; rank < kRanks; ++rank) {
    ranks.push_back(start(one, v1::STORE_BARRIER, {"b"}, {}, kRanks));
    if (rank % 5000 < 3) run_millis(5);
  }
  run_millis(50);
  EXPECT_EQ(answered(ranks), 0u);
  EXPECT_LT(calls, 200);
  EXPECT_EQ(ask(other, v1::STORE_GET, {"b"}), "19999");
  EXPECT_EQ(finish(start(other, v1::STORE_BARRIER, {"b"}, {}, kRanks)), "");
  ask(other, v1::STORE_DELETE, {"b"});
  EXPECT_THAT(finish_all(ranks), testing::Each(""));
}

TEST_F(StoreMerging, ABarrierOfFewerPartiesEndsWhileAnotherOnItsKeyWaitsOn) {
  const auto arrive = [&](int parties) { return start(one, v1::STORE_BARRIER, {"b"}, {}, parties); };
  const Pending large = arrive(9);
  run_millis(20);
  const Pending small = arrive(3);
  run_millis(20);
  ask(other, v1::STORE_ADD, {"b"});
  EXPECT_EQ(finish(small), "");
  EXPECT_FALSE(large->has_value());
}

TEST_F(StoreMerging, APortHoldsMoreDifferentWaitsThanAConnectionHasStreams) {
  std::vector<std::string> keys(10'100);
  std::vector<Pending> waiters;
  for (size_t i = 0; i < keys.size(); ++i)
    waiters.push_back(start(one, v1::STORE_WAIT, {keys[i] = "k" + std::to_string(i)}));
  run_until([&] { return waits == std::ssize(keys); });
  waiters.push_back(start(one, v1::STORE_WAIT, {keys.back()}));
  for (int i = 0; i < 3; ++i) ask(one, v1::STORE_CHECK, {"polled"});
  run_millis(20);
  EXPECT_EQ(waits, std::ssize(keys) + 1) << "the equal wait has joined, and the polled key has one";
  EXPECT_EQ(answered(waiters), 0u);

  // That answer comes through another connection, so it may be newer than what is known of the polled key.
  ASSERT_EQ(one.store->absent(), 1u);
  ask(other, v1::STORE_SET, {keys.back()}, {"v"});
  finish(waiters.back());
  EXPECT_EQ(one.store->absent(), 0u);

  ask(one, v1::STORE_SET, keys, keys);
  EXPECT_THAT(finish_all(waiters), testing::Each(""));
}

TEST_F(StoreMerging, EightRanksSetAndAwaitTheirKeysWithTwoCalls) {
  waits_bring_values = true;
  calls = 0;
  std::vector<Pending> sets, reads;
  const std::vector<std::string> keys = {"0", "1", "2", "3", "4", "5", "6", "7"};
  for (const std::string& key : keys) sets.push_back(start(other, v1::STORE_SET, {"k" + key}, {key}));
  finish_all(sets);
  for (const std::string& key : keys) reads.push_back(start(one, v1::STORE_WAIT, {"k" + key}));
  EXPECT_EQ(finish_all(reads), keys);
  EXPECT_EQ(calls, 2);
}

TEST_F(StoreMerging, MergedReadsEqualSingleOnesAtMembersOfAllReleases) {
  const std::string large(5000, 'v');
  ask(other, v1::STORE_SET, {"short", "long", "empty"}, {"s", large, ""});
  ask(other, v1::STORE_QUEUE_PUSH, {"queue"}, {"item"});
  for (const bool is_old : {false, true}) {
    is_old_member = is_old;
    const auto get = [&](const std::string& key) { return start(one, v1::STORE_GET, {key}); };
    const auto wait = [&](const std::string& key) { return start(one, v1::STORE_WAIT, {key}); };
    const Pending missing = wait("missing");
    EXPECT_THAT(finish_all({get("long"), get("missing"), get("empty"), get("short"), get("queue"),
                            get("long"), wait("long"), wait("empty"), wait("queue")}),
                ElementsAre(large, "", "", "s", "", large, "", "", ""));
    EXPECT_FALSE(missing->has_value());
  }
}

/// A merger whose calls the test answers.
class StoreMergerAlone : public testing::Test {
 protected:
  StoreCallPtr add(v1::StoreOperation operation, const std::string& key, int64_t amount = 1) {
    auto call = std::make_shared<StoreCall>();
    call->id = ++last_id;
    call->request.set_operation(operation);
    call->request.add_keys(key);
    call->request.set_amount(amount);
    if (operation == v1::STORE_SET) call->request.add_values("v");
    call->finish = [this, call = call.get()](const Result<v1::StoreResponse>& answer) {
      call->withdraw = nullptr;
      answers[call->id] = answer.is_ok() ? std::to_string(answer->number()) : answer.status().message();
    };
    calls.push_back(call);
    merger.add(call);
    return call;
  }
  void TearDown() override {
    for (const StoreCallPtr& call : calls) withdraw(call);
  }
  static void withdraw(const StoreCallPtr& call) {
    if (const auto function = std::exchange(call->withdraw, nullptr)) function();
  }
  /// Ends the turn, and returns all that was sent so far.
  std::vector<std::string> sent_texts() {
    loop.restart();
    loop.poll();
    std::vector<std::string> texts;
    for (const StoreCallPtr& call : sent) {
      texts.push_back(v1::StoreOperation_Name(call->request.operation()).substr(6));
      for (const std::string& key : call->request.keys()) texts.back() += " " + key;
    }
    return texts;
  }
  void answer(size_t index, int64_t number) {
    v1::StoreResponse response;
    response.set_number(number);
    sent.at(index)->finish(response);
  }

  using Answers = std::map<CallId, std::string>;
  boost::asio::io_context loop;
  std::vector<StoreCallPtr> calls, sent;
  Answers answers;
  CallId last_id = 0;
  int cancelled = 0;
  const StoreMerger::Stage keep = [this](const StoreCallPtr& call) {
    sent.push_back(call);
    call->withdraw = [this] { ++cancelled; };
  };
  StoreMerger merger{loop, keep, keep};
};

TEST_F(StoreMergerAlone, ARefusedSetFailsOnlyItsOwnWorker) {
  add(v1::STORE_SET, "a");
  add(v1::STORE_SET, "b");
  ASSERT_THAT(sent_texts(), ElementsAre("SET a b"));
  sent[0]->finish(Status::resource_exhausted("full"));
  ASSERT_THAT(sent_texts(), ElementsAre("SET a b", "SET a", "SET b"));
  answer(1, 0);
  sent[2]->finish(Status::resource_exhausted("full"));
  EXPECT_EQ(answers, (Answers{{1, "0"}, {2, "full"}}));
}

TEST_F(StoreMergerAlone, SetsWithAnUnknownOutcomeAreNotSentAgain) {
  add(v1::STORE_SET, "a");
  add(v1::STORE_SET, "b");
  sent_texts();
  sent.at(0)->finish(Status(Code::kDeadlineExceeded, "unknown"));
  EXPECT_THAT(sent_texts(), ElementsAre("SET a b"));
  EXPECT_EQ(answers, (Answers{{1, "unknown"}, {2, "unknown"}}));
}

TEST_F(StoreMergerAlone, NoWriteOvertakesASetThatWaitsForItsBatch) {
  add(v1::STORE_SET, "a");
  sent_texts();
  add(v1::STORE_SET, "b");
  EXPECT_THAT(sent_texts(), ElementsAre("SET a"));
  add(v1::STORE_DELETE, "b");
  add(v1::STORE_SET, "c");
  add(v1::STORE_ADD, "c");
  EXPECT_THAT(sent_texts(), ElementsAre("SET a", "SET b", "DELETE b", "SET c", "ADD c"));
}

TEST_F(StoreMergerAlone, AnAddCountsIfItsWorkerLeavesAfterItWasSent) {
  add(v1::STORE_ADD, "n", 1);
  withdraw(add(v1::STORE_ADD, "n", 10));
  const StoreCallPtr leaving = add(v1::STORE_ADD, "n", 100);
  add(v1::STORE_ADD, "n", 1000);
  add(v1::STORE_ADD, "n", -1101);
  ASSERT_THAT(sent_texts(), ElementsAre("ADD n", "ADD n"));
  EXPECT_EQ(sent[0]->request.amount(), 1101);
  withdraw(leaving);
  answer(0, 1101);
  EXPECT_EQ(answers, (Answers{{1, "1"}, {4, "1101"}}));
}

TEST_F(StoreMergerAlone, AReadDoesNotShareALookupThatWasSentBeforeItCame) {
  const StoreCallPtr early = add(v1::STORE_WAIT, "k");
  sent_texts();
  add(v1::STORE_WAIT, "k");
  EXPECT_THAT(sent_texts(), ElementsAre("WAIT k"));
  withdraw(early);
  EXPECT_EQ(cancelled, 1);
  EXPECT_THAT(sent_texts(), ElementsAre("WAIT k", "WAIT k"));
}

TEST_F(StoreMergerAlone, ABarrierIsLeftOnlyWhenItsArrivalsAreCounted) {
  for (int i = 0; i < 3; ++i) add(v1::STORE_BARRIER, "b", 4);
  ASSERT_THAT(sent_texts(), ElementsAre("ADD b", "BARRIER b"));
  EXPECT_EQ(sent[0]->request.amount(), 2);
  answer(1, 4);
  EXPECT_EQ(answers.size(), 0u);
  answer(0, 2);
  EXPECT_EQ(answers.size(), 3u);
}

TEST_F(StoreMergerAlone, ArrivalsThatCompleteABarrierDoNotWaitForTheOneBehindThem) {
  for (int i = 0; i < 3; ++i) add(v1::STORE_BARRIER, "b", 2);
  sent_texts();
  answer(0, 2);
  EXPECT_EQ(answers, (Answers{{1, "2"}, {2, "2"}}));
  answer(1, 3);
  EXPECT_EQ(answers.size(), 3u);
}

}  // namespace
}  // namespace rallypoint::client
