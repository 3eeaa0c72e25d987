// The time of leases from cluster version 2 on: replicated, the same for every leader.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>

#include "raft/base/random.h"
#include "tests/storage/lease/support.h"

namespace rallypoint::lease {
namespace {

using namespace testing;
using ::testing::ElementsAre;

std::unique_ptr<Lessor> fresh() {
  auto lessor = std::make_unique<Lessor>(Lessor::Settings{});
  lessor->set_version(ClusterVersion::k2, {});
  return lessor;
}
/// The leases that end by then, in their order.
std::vector<int64_t> ended(Lessor& lessor, Instant now) {
  std::vector<int64_t> before = lessor.leases(), ids;
  while (lessor.end_next(now)) {
    const std::vector<int64_t> after = lessor.leases();
    std::set_difference(before.begin(), before.end(), after.begin(), after.end(), std::back_inserter(ids));
    before = after;
  }
  return ids;
}
std::unique_ptr<Lessor> reloaded(Lessor& lessor, storage::Engine& engine) {
  write(lessor, engine);
  auto other = fresh();
  EXPECT_TRUE(other->load(engine).is_ok());
  EXPECT_EQ(other->digest(), lessor.digest());
  return other;
}

TEST(LessorTime, ALeaseEndsWhenItsTimeAndTheSpareAreOver) {
  auto lessor = fresh();
  ASSERT_EQ(*lessor->grant(1, 10, at(0)), 10);
  lessor->attach(1, "k");
  const Instant end = at(10) + Lessor::spare(10);
  EXPECT_EQ(lessor->next_end(), end);
  EXPECT_EQ(lessor->end_next(end - Duration::micros(1)), std::nullopt);
  EXPECT_THAT(*lessor->end_next(end), ElementsAre("k"));
  EXPECT_FALSE(lessor->exists(1));
  EXPECT_EQ(lessor->next_end(), std::nullopt);
}

TEST(LessorTime, ARenewalGivesTheFullTimeAgain) {
  auto lessor = fresh();
  ASSERT_TRUE(lessor->grant(1, 10, at(0)).is_ok());
  lessor->prolong(1, at(9));
  lessor->prolong(2, at(9));  // there is none
  EXPECT_EQ(lessor->time_left_s(1, at(9)), 10);
  EXPECT_EQ(lessor->time_left_s(1, at(18.5)), 0);
  EXPECT_THAT(ended(*lessor, at(19)), ElementsAre());
  EXPECT_THAT(ended(*lessor, at(19.5)), ElementsAre(1));
}

TEST(LessorTime, WhatIsLoadedEndsAtTheSameTimesInTheSameOrder) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    SCOPED_TRACE(seed);
    Random random(seed);
    storage::MemoryEngine engine;
    auto lessor = fresh();
    for (int step = 0; step < 200; ++step) {
      const auto id = static_cast<int64_t>(1 + random.below(20));
      if (!lessor->grant(id, 10, at(step / 50)).is_ok())
        lessor->prolong(id, at(step / 50));  // many at the same time
    }
    auto other = reloaded(*lessor, engine);
    EXPECT_EQ(other->next_end(), lessor->next_end());
    EXPECT_EQ(ended(*other, at(20)), ended(*lessor, at(20)))
        << "or replicas would give the deletions different revisions";
    EXPECT_EQ(lessor->size(), 0u);
  }
}

TEST(LessorTime, TheNewVersionGivesWhatIsLeftFromThenOn) {
  storage::MemoryEngine engine;
  auto lessor = std::make_unique<Lessor>(Lessor::Settings{});
  grant(*lessor, 1, 10);
  grant(*lessor, 2, 100);
  note(*lessor, 2, 30);
  write(*lessor, engine);
  lessor->set_version(ClusterVersion::k2, at(50));
  EXPECT_EQ(lessor->time_left_s(1, at(50)), 10) << "a leader may have renewed it just now";
  EXPECT_EQ(lessor->time_left_s(2, at(50)), 30) << "it would have removed the note";
  auto other = reloaded(*lessor, engine);
  EXPECT_EQ(other->time_left_s(2, at(50)), 30);
  EXPECT_EQ(other->find(2)->remaining_s, 0);
}

TEST(LessorTime, TheOldVersionKeepsWhatIsLeftAsANote) {
  storage::MemoryEngine engine;
  auto lessor = fresh();
  ASSERT_TRUE(lessor->grant(1, 10, at(0)).is_ok());
  lessor->set_version(ClusterVersion::k1, at(7));
  EXPECT_EQ(lessor->find(1)->remaining_s, 4);
  write(*lessor, engine);
  Lessor other({});
  ASSERT_TRUE(other.load(engine).is_ok());
  EXPECT_EQ(other.digest(), lessor->digest());
  lessor->promote(at(7), kGrace);
  EXPECT_EQ(lessor->time_left_s(1, at(7)), 5);
  EXPECT_TRUE(lessor->renew(1, at(8))->had_checkpoint) << "the next leader must not go on from it";
}

TEST(LessorTime, TheLongestTimeIsStillANumberOfSeconds) {
  auto lessor = fresh();
  ASSERT_TRUE(lessor->grant(1, 9'000'000'000, at(0)).is_ok());
  EXPECT_EQ(lessor->time_left_s(1, at(100)), 8'999'999'900);
  EXPECT_THAT(ended(*lessor, at(1e9)), ElementsAre());
}

}  // namespace
}  // namespace rallypoint::lease
