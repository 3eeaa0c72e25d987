// Which reads share a batch, and when a batch begins.
#include "server/node/requests/read_index_batches.h"

#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

struct Reading {
  int name = 0;
  Instant deadline{1'000'000};
  Call call = {};
};

struct ReadIndexBatchesTest : testing::Test {
  /// The names of the reads that index `applied` lets go, in order.
  std::vector<int> ready(uint64_t applied) {
    std::vector<int> names;
    for (const Reading& read : batches.take_ready(Index(applied))) names.push_back(read.name);
    return names;
  }
  static Instant at(int64_t ms) { return Instant() + Duration::millis(ms); }

  ReadIndexBatches<Reading> batches;
};

TEST_F(ReadIndexBatchesTest, OneBatchIsUnderWayAndWhatComesMeanwhileSharesTheNext) {
  batches.add({1});
  const uint64_t first = batches.start_batch(at(100));
  ASSERT_NE(first, 0);
  batches.add({2});
  batches.add({3});
  EXPECT_EQ(batches.start_batch(at(101)), 0);
  batches.confirm(first, Index(7), at(110));
  EXPECT_EQ(ready(6), std::vector<int>());
  EXPECT_EQ(ready(7), std::vector<int>{1});
  const uint64_t second = batches.start_batch(at(101));
  ASSERT_GT(second, first);
  EXPECT_EQ(batches.confirm(second, Index(7), at(110)), Duration::millis(9));
  EXPECT_EQ(ready(7), (std::vector<int>{2, 3}));
  EXPECT_TRUE(batches.is_empty());
}

TEST_F(ReadIndexBatchesTest, PollsWaitToShareABatchUnlessAnotherReadStartsOne) {
  batches.add({1}, true);
  const uint64_t first = batches.start_batch(at(100));
  ASSERT_NE(first, 0) << "alone, long after the batch before: it need not wait";
  batches.confirm(first, Index(1), at(110));
  batches.add({2}, true);
  batches.add({3}, true);
  EXPECT_EQ(batches.start_batch(at(104)), 0);
  const uint64_t second = batches.start_batch(at(108));
  ASSERT_NE(second, 0);
  batches.confirm(second, Index(1), at(110));
  EXPECT_EQ(ready(1), (std::vector<int>{1, 2, 3}));
  batches.add({4}, true);
  EXPECT_EQ(batches.start_batch(at(109)), 0);
  batches.add({5});
  batches.confirm(batches.start_batch(at(109)), Index(1), at(110));
  EXPECT_EQ(ready(1), (std::vector<int>{4, 5}));
}

TEST_F(ReadIndexBatchesTest, ALostBatchIsAskedForAgainAtOnceAndItsLateAnswerServesNobody) {
  batches.add({1}, true);
  const uint64_t lost = batches.start_batch(at(100));
  batches.retry_batch(lost);
  const uint64_t again = batches.start_batch(at(101));
  ASSERT_GT(again, lost);
  batches.confirm(lost, Index(1), at(110));
  EXPECT_EQ(ready(1), std::vector<int>());
  batches.confirm(again, Index(1), at(110));
  EXPECT_EQ(ready(1), std::vector<int>{1});
}

/// Counts how often the call of a read is looked at.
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
  const uint64_t batch = observed.start_batch(at(100));
  for (uint64_t token = 1; token < 2000; ++token) observed.cancel({nullptr, token});
  EXPECT_LE(looks, 4000u);
  observed.confirm(batch, Index(1), at(110));
  EXPECT_EQ(observed.take_ready(Index(1)).size(), 1u);
}

TEST_F(ReadIndexBatchesTest, ManyReadyReadsAreServedInSeveralTurnsAndALaterReadIsNotAmongThem) {
  for (int i = 0; i < 600; ++i) batches.add({i});
  batches.confirm(batches.start_batch(at(100)), Index(1), at(110));
  EXPECT_EQ(ready(1).size(), 512u);
  batches.add({600});
  EXPECT_TRUE(batches.has_ready());
  EXPECT_EQ(ready(1).back(), 599);
  EXPECT_FALSE(batches.has_ready());
}

}  // namespace
}  // namespace rallypoint::server
