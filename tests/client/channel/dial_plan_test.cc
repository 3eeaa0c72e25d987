#include "client/channel/dial_plan.h"

#include <gtest/gtest.h>

namespace rallypoint::client {
namespace {

TEST(DialPlan, ARestartingMemberIsDialledAgainWhileDeadAddressesArePending) {
  const auto at = [](int64_t ms) { return Instant() + Duration::millis(ms); };
  Random random(1);
  DialPlan plan(3);
  EXPECT_EQ(plan.take(at(0)), 0u);
  plan.failed(0, at(0), random);
  EXPECT_EQ(plan.take(at(0)), 1u);
  EXPECT_FALSE(plan.take(at(249)));
  EXPECT_EQ(plan.take(at(250)), 2u);
  EXPECT_EQ(plan.take(at(500)), 0u);
  EXPECT_FALSE(plan.next_time());
}

TEST(DialPlan, AMemberThatAnsweredNoCallIsDialledOnlyAfterAnotherOneFailed) {
  Random random(1);
  DialPlan plan(2);
  plan.succeeded(0);
  plan.avoid_last();
  EXPECT_EQ(plan.take({}), 1u);
  EXPECT_FALSE(plan.next_time());
  plan.failed(1, {}, random);
  EXPECT_EQ(plan.take({}), 0u);
}

TEST(DialPlan, AddressesComeAndGoWithoutChangingWhichOneIsAvoided) {
  DialPlan plan(2);
  plan.succeeded(1);
  plan.avoid_last();
  plan.add();
  EXPECT_EQ(plan.take({}), 2u);
  plan.add();
  plan.remove(0);
  plan.remove(1);  // Its dial was pending.
  EXPECT_EQ(plan.take({}), 1u);
  EXPECT_FALSE(plan.next_time());
  plan.remove(1);
  EXPECT_EQ(plan.take({}), 0u) << "the last address is never avoided";
}

}  // namespace
}  // namespace rallypoint::client
