#include "server/common/protocol/memory_account.h"

#include <gtest/gtest.h>

#include "tests/support/test_accounts.h"

namespace rallypoint::server {
namespace {

/// The pool has 64 MiB, and a share 16.
class MemoryAccount : public testing::Test {
 protected:
  static constexpr Pool kPool = Pool::kAnswers;
  static constexpr size_t kMiB = 1 << 20;
  void fill_shares(int count) {
    while (count-- > 0) others.emplace_back(accounts[100 + others.size()], kPool, 16 * kMiB);
  }

  TestAccounts accounts{{512 * kMiB}};
  const Account own = accounts[0];
  std::vector<Charge> others;
};

TEST_F(MemoryAccount, BytesCountOnceAndAsLongAsTheirChargeLives) {
  Charge first(own, kPool, 40 * kMiB);
  {
    const Charge moved = std::move(first);
    EXPECT_EQ(accounts.pools->used(kPool), 40 * kMiB);
    EXPECT_EQ(own.used(Pool::kWaiting), 0U);
  }
  EXPECT_EQ(own.used(kPool) + accounts.pools->used(kPool), 0U);
}

TEST_F(MemoryAccount, AConnectionAboveItsShareStopsOnlyItsOwnLargeMessages) {
  const Charge huge(own, kPool, 200 * kMiB);
  EXPECT_FALSE(own.has_room(kPool, kMiB));
  EXPECT_TRUE(own.has_room(kPool, 100));
  EXPECT_TRUE(accounts[1].has_room(kPool, 10 * kMiB));
  EXPECT_EQ(accounts[1].excess(kPool), 0U);
  EXPECT_GT(own.excess(kPool), 0U) << "it must give way if it stalls";
  EXPECT_TRUE(accounts[1].can_hold_answer(50 * kMiB));
  EXPECT_FALSE(accounts[1].can_hold_answer(100 * kMiB));
}

TEST_F(MemoryAccount, OneLongAnswerThatIsBeingReadStopsNoOtherMessage) {
  Charge first(own, kPool, 150 * kMiB), second(own, kPool);
  first.set_while_read(149 * kMiB);
  EXPECT_TRUE(own.has_room(kPool, 10 * kMiB));
  EXPECT_EQ(accounts.pools->used(kPool), 149 * kMiB);
  EXPECT_GT(own.excess(kPool), 0U) << "it must give way if it stalls";
  second.set_while_read(40 * kMiB);
  EXPECT_TRUE(own.is_overdrawn(kPool));
  first.set_while_read(kMiB);
  second.set_while_read(39 * kMiB);
  EXPECT_EQ(own.used(kPool), kMiB);
  first = second = {};
  EXPECT_EQ(own.unread_bytes() + accounts.pools->used(kPool), 0U);
}

TEST_F(MemoryAccount, LongAnswersBeyondHalfOfTheMemoryFillThePool) {
  for (int i = 1; i <= 12; ++i) {
    EXPECT_TRUE(own.has_room(kPool, 2 * kMiB)) << i;
    others.emplace_back(accounts[i], kPool).set_while_read(26 * kMiB);
  }
  others.emplace_back(accounts[13], kPool).set_while_read(26 * kMiB);
  EXPECT_FALSE(own.has_room(kPool, 2 * kMiB));
}

TEST_F(MemoryAccount, AFillingPoolStopsHeavyConnectionsThenLightOnesAndNeverAnAgent) {
  fill_shares(3);
  EXPECT_EQ(own.excess(kPool), 16 * kMiB);
  EXPECT_FALSE(own.admits(kPool, 2 * kMiB));
  EXPECT_TRUE(own.admits(kPool, kMiB / 2));
  fill_shares(1);
  EXPECT_FALSE(own.admits(kPool, kMiB / 2));
  EXPECT_TRUE(own.admits(kPool, 1000));
  EXPECT_TRUE(Account().admits(kPool, 100 * kMiB));
}

TEST_F(MemoryAccount, ReconnectingDoesNotClearAPileOfSmallMessages) {
  const Charge pile(own, Pool::kWaiting, kMiB);
  accounts.open.clear();
  EXPECT_EQ(accounts[1].used(Pool::kWaiting), kMiB);
}

TEST_F(MemoryAccount, ANewConnectionDoesNotWaitForTheWritesThatAnotherLeftBehind) {
  const Charge pile(own, Pool::kWaiting, 33 * kMiB);
  accounts.open.clear();
  EXPECT_TRUE(accounts[1].has_room(Pool::kWaiting, kMiB));
}

TEST_F(MemoryAccount, OneUnfinishedMessageAtATimeExceedsAFullPool) {
  fill_shares(6);
  EXPECT_TRUE(others[0].may_grow() && others[0].may_grow());
  EXPECT_FALSE(others[1].may_grow());
  others[0].set(0);
  EXPECT_TRUE(others[1].may_grow());
  EXPECT_FALSE(others[2].may_grow());
}

TEST(MemoryPlan, MemtablesGrowWithTheMemory) {
  EXPECT_EQ(MemoryPlan{64 << 20}.memtable_bytes, 8U << 20);
  EXPECT_EQ(MemoryPlan{1 << 30}.memtable_bytes, 16U << 20);
  EXPECT_EQ(MemoryPlan{}.memtable_bytes, 32U << 20);
}

TEST(MemoryPlan, OnlyAQuotaOverAllJobsLowersTheAllowedState) {
  EXPECT_EQ(MemoryPlan{512 << 20}.state_bytes(), 224U << 20);
  EXPECT_EQ(allowed_state_bytes(10, {{"/rallypoint/jobs/a", "bytes", 0, 5}}), 30 + (size_t{8} << 30));
  EXPECT_EQ(allowed_state_bytes(10, {{"/rallypoint/", "bytes", 0, 5}}), 25U);
  EXPECT_EQ(allowed_state_bytes(INT64_MAX, {}), size_t{8} << 30);
}

}  // namespace
}  // namespace rallypoint::server
