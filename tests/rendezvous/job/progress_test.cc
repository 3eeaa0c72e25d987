#include "rendezvous/job/progress.h"

#include <gtest/gtest.h>

#include <algorithm>

#include "raft/base/random.h"
#include "raft/base/wrapping.h"

namespace rallypoint::rendezvous {
namespace {

TEST(Progress, TheMedianAndTheOnesBehindIt) {
  Progress progress;
  EXPECT_EQ(progress.median(), 0);
  for (uint32_t rank = 0; rank < 5; ++rank) progress.report(rank, {100 + rank, 1000 + rank, false});
  progress.report(5, {40, 7, false});
  EXPECT_EQ(progress.median(), 102);
  EXPECT_EQ(progress.stragglers(60), (std::vector<uint32_t>{5}));
  EXPECT_EQ(progress.stragglers(62), (std::vector<uint32_t>{5}));
  EXPECT_EQ(progress.stragglers(63), std::vector<uint32_t>{});
  progress.report(5, {40, 7, true});
  EXPECT_EQ(progress.stragglers(60), std::vector<uint32_t>{}) << "told once";
}

TEST(Progress, WhoCountsNoStepsDoesNotHang) {
  Progress progress;
  progress.report(0, {0, 5, false});
  EXPECT_FALSE(progress.longest_stalled());
  progress.report(1, {1, 6, false});
  EXPECT_EQ(progress.longest_stalled()->rank, 1u);
  EXPECT_EQ(progress.longest_stalled()->since_us, 6);
}

TEST(Progress, TheOthersWaitForTheOneWithTheFewestSteps) {
  Progress progress;
  progress.report(0, {8, 10, false});  // waits for rank 2
  progress.report(1, {8, 11, false});
  progress.report(2, {7, 12, false});
  progress.report(3, {5, 50, false});  // slow, but it moves
  EXPECT_EQ(progress.culprit(20), 2u);
  EXPECT_EQ(progress.culprit(10), 0u);
  EXPECT_EQ(progress.culprit(9), std::nullopt);
}

/// Released members find them by this scan, and all members must agree.
TEST(Progress, StragglersAreThoseOfAScanOfAllWorkersAlsoIfStepsWrap) {
  Random random(1);
  Progress progress;
  for (int i = 0; i < 20'000; ++i) {
    const auto step = wrapping_add(random.below(4) == 0 ? int64_t{0} : INT64_MAX - 5,
                                   static_cast<int64_t>(random.below(10)));
    progress.report(static_cast<uint32_t>(random.below(5)),
                    {step, i, random.below(3) == 0, random.below(5) == 0});
    std::set<std::pair<int64_t, uint32_t>> sorted;
    for (uint32_t rank = 0; rank < 5; ++rank)
      if (const Progress::Worker* worker = progress.find(rank)) sorted.emplace(worker->step, rank);
    const auto distance = static_cast<int64_t>(1 + random.below(6));
    std::vector<uint32_t> expected;
    for (const auto& [its_step, rank] : sorted) {
      if (wrapping_add(its_step, distance) > progress.median()) break;
      if (!progress.find(rank)->behind && !progress.find(rank)->finished) expected.push_back(rank);
    }
    ASSERT_EQ(progress.stragglers(distance), expected) << "report " << i;
  }
}

/// Against sorting everything.
TEST(Progress, AsSortingWouldSay) {
  for (uint64_t seed = 1; seed <= 30; ++seed) {
    Random random(seed);
    Progress progress;
    std::map<uint32_t, int64_t> twin;
    for (int i = 0; i < 500; ++i) {
      if (random.below(200) == 0) progress.clear(), twin.clear();
      const auto rank = static_cast<uint32_t>(random.below(1 + seed));
      const auto step = static_cast<int64_t>(random.below(2 + seed * 3));
      progress.report(rank, {step, i, false});
      twin[rank] = step;
      std::vector<int64_t> steps;
      for (const auto& [r, s] : twin) steps.push_back(s);
      std::sort(steps.begin(), steps.end());
      ASSERT_EQ(progress.median(), steps[steps.size() / 2]) << "seed " << seed << " report " << i;
      ASSERT_EQ(progress.size(), twin.size());
    }
  }
}

}  // namespace
}  // namespace rallypoint::rendezvous
