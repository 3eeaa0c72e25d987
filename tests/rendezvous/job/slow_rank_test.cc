#include "rendezvous/job/slow_rank.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <random>
#include <vector>

namespace rallypoint::rendezvous {
namespace {

/// Each rank has a node of its own, and a step takes 1,000 us.
class SlowRankRule : public testing::Test {
 protected:
  void add(uint32_t own_low_us, uint32_t own_high_us, uint32_t longest_us, uint64_t role = 0) {
    const auto rank = static_cast<uint32_t>(round.seats_size());
    round.add_seats()->mutable_node()->set_name("n" + std::to_string(rank));
    v1::RankTimes& one = *times[rank].add_ranks();
    one.set_rank(rank);
    one.set_role(role);
    one.set_step_us(1000);
    one.set_own_low_us(own_low_us);
    one.set_own_high_us(own_high_us);
    one.set_longest_us(longest_us);
  }
  [[nodiscard]] std::optional<v1::SlowRank> found() const { return find_slow_rank(round, times, tally); }

  v1::Round round;
  TimesBySeat times;
  v1::RoundTally tally;
};

TEST_F(SlowRankRule, ALeadOfFivePercentNamesTheRank) {
  add(600, 700, 300);
  add(600, 700, 300);
  add(749, 990, 70);
  EXPECT_FALSE(found());
  times[2].mutable_ranks(0)->set_own_low_us(750);
  const v1::SlowRank slow = found().value_or(v1::SlowRank());
  EXPECT_EQ(slow.rank(), 2U);
  EXPECT_EQ(slow.node(), "n2");
  EXPECT_EQ(slow.lead_percent(), 5U);
  EXPECT_EQ(slow.least_cost_percent(), 23U);
  EXPECT_TRUE(slow.slows_job());
}

TEST_F(SlowRankRule, OnlyRanksOfOneRoleAreCompared) {
  for (int replica = 0; replica < 2; ++replica) add(500, 510, 400, /*role=*/1);
  add(900, 910, 10, /*role=*/2);
  EXPECT_FALSE(found());
  add(700, 710, 200, /*role=*/2);
  EXPECT_EQ(found().value_or(v1::SlowRank()).rank(), 2U);
}

TEST_F(SlowRankRule, AWaitWithoutACostSlowsTheJobOnlyBelowItsUsualRate) {
  add(400, 410, 59);
  add(900, 910, 10);
  const auto slows_job = [&] { return found().value_or(v1::SlowRank()).slows_job(); };
  ASSERT_TRUE(found());
  EXPECT_FALSE(slows_job());
  tally.set_usual_step_ns(900'000);
  for (const int64_t step_ns : {2'000'000, 990'000}) tally.add_window_step_ns(step_ns);
  EXPECT_FALSE(slows_job());
  tally.set_window_step_ns(1, 1'000'000);
  EXPECT_TRUE(slows_job());
}

TEST_F(SlowRankRule, AgreesWithThePlainRule) {
  std::mt19937 random(1);  // NOLINT(cert-msc32-c,cert-msc51-cpp): a failure must repeat
  for (int trial = 0; trial < 2000; ++trial) {
    round.Clear();
    times.clear();
    for (uint32_t left = 2 + random() % 6; left != 0; --left) {
      const auto low = static_cast<uint32_t>(500 + random() % 5 * 40);
      add(low, low + static_cast<uint32_t>(random() % 3 * 40), 0);
    }
    std::vector<std::pair<int64_t, uint32_t>> leads;  // with the greatest first, once they are sorted
    for (const auto& [rank, node] : times) {
      std::vector<int64_t> highs;
      for (const auto& [other, its] : times)
        if (other != rank) highs.push_back(its.ranks(0).own_high_us());
      std::ranges::sort(highs);
      const int64_t median = (highs[(highs.size() - 1) / 2] + highs[highs.size() / 2]) / 2;
      if (const int64_t lead = node.ranks(0).own_low_us() - median; lead >= 50)
        leads.emplace_back(-lead, rank);
    }
    std::ranges::sort(leads);
    const std::optional<v1::SlowRank> slow = found();
    ASSERT_EQ(slow.has_value(), !leads.empty()) << trial;
    if (!slow) continue;
    EXPECT_EQ(slow->rank(), leads.front().second);
    EXPECT_EQ(slow->lead_percent(), -leads.front().first / 10);
    EXPECT_EQ(slow->more_ranks(), leads.size() - 1);
  }
}

}  // namespace
}  // namespace rallypoint::rendezvous
