// Which reads share a round, and when a round begins.
#include "server/requests/read_index_batches.h"

#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

struct Reading {
  int name = 0;
  Instant deadline{1'000'000};
  Call call = {};
};

struct ReadIndexBatchesTest : testing::Test {
  /// The names of the readings that index `applied` lets go, in order.
  std::vector<int> ready(uint64_t applied) {
    std::vector<int> names;
    for (const Reading& reading : rounds.take_ready(Index(applied))) names.push_back(reading.name);
    return names;
  }
  static Instant at(int64_t ms) { return Instant() + Duration::millis(ms); }

  ReadIndexBatches<Reading> rounds;
};

TEST_F(ReadIndexBatchesTest, OneRoundIsUnderWayAndWhatComesMeanwhileSharesTheNext) {
  rounds.add({1});
  const uint64_t first = rounds.take(at(100));
  ASSERT_NE(first, 0);
  rounds.add({2});
  rounds.add({3});
  EXPECT_EQ(rounds.take(at(101)), 0);
  rounds.confirmed(first, Index(7));
  EXPECT_EQ(ready(6), std::vector<int>());
  EXPECT_EQ(ready(7), std::vector<int>{1});
  const uint64_t second = rounds.take(at(101));
  ASSERT_GT(second, first);
  rounds.confirmed(second, Index(7));
  EXPECT_EQ(ready(7), (std::vector<int>{2, 3}));
  EXPECT_TRUE(rounds.is_empty());
}

TEST_F(ReadIndexBatchesTest, PatientReadingsWaitForCompanyAndOthersTakeThemAlong) {
  rounds.add({1}, true);
  const uint64_t first = rounds.take(at(100));
  ASSERT_NE(first, 0) << "alone, long after the round before: it need not wait";
  rounds.confirmed(first, Index(1));
  rounds.add({2}, true);
  rounds.add({3}, true);
  EXPECT_EQ(rounds.take(at(104)), 0);
  const uint64_t second = rounds.take(at(108));
  ASSERT_NE(second, 0);
  rounds.confirmed(second, Index(1));
  EXPECT_EQ(ready(1), (std::vector<int>{1, 2, 3}));
  rounds.add({4}, true);
  EXPECT_EQ(rounds.take(at(109)), 0);
  rounds.add({5});
  rounds.confirmed(rounds.take(at(109)), Index(1));
  EXPECT_EQ(ready(1), (std::vector<int>{4, 5}));
}

TEST_F(ReadIndexBatchesTest, ALostRoundIsAskedForAgainAtOnceAndItsLateAnswerServesNobody) {
  rounds.add({1}, true);
  const uint64_t lost = rounds.take(at(100));
  rounds.failed(lost);
  const uint64_t again = rounds.take(at(101));
  ASSERT_GT(again, lost);
  rounds.confirmed(lost, Index(1));
  EXPECT_EQ(ready(1), std::vector<int>());
  rounds.confirmed(again, Index(1));
  EXPECT_EQ(ready(1), std::vector<int>{1});
}

/// Counts how often the call of a reading is looked at.
struct ObservedCall {
  Call call;
  size_t* looks;
  operator Call() const { return ++*looks, call; }  // NOLINT(google-explicit-constructor)
};

TEST_F(ReadIndexBatchesTest, CancellingAReadDoesNotVisitTheOthers) {
  struct Observed {
    ObservedCall call;
    Instant deadline;
  };
  ReadIndexBatches<Observed> observed;
  size_t looks = 0;
  for (uint64_t token = 0; token < 2000; ++token) observed.add({{{nullptr, token}, &looks}, at(1000)});
  const uint64_t round = observed.take(at(100));
  for (uint64_t token = 1; token < 2000; ++token) observed.cancel({nullptr, token});
  EXPECT_LE(looks, 4000u);
  observed.confirmed(round, Index(1));
  EXPECT_EQ(observed.take_ready(Index(1)).size(), 1u);
}

TEST_F(ReadIndexBatchesTest, ManyReadyReadsAreServedInSeveralTurnsAndALaterReadIsNotAmongThem) {
  for (int i = 0; i < 600; ++i) rounds.add({i});
  rounds.confirmed(rounds.take(at(100)), Index(1));
  EXPECT_EQ(ready(1).size(), 512u);
  rounds.add({600});
  EXPECT_TRUE(rounds.has_ready());
  EXPECT_EQ(ready(1).back(), 599);
  EXPECT_FALSE(rounds.has_ready());
}

}  // namespace
}  // namespace rallypoint::server
