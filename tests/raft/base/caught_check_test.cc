#include "raft/base/caught_check.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "raft/base/check.h"

namespace rallypoint {
namespace {

TEST(CaughtCheck, EndsTheWorkAndNotTheProcess) {
  EXPECT_EQ(run_catching_checks([] {}), std::nullopt);
  const auto failure = run_catching_checks([] { RALLY_CHECK(false, "row", 7); });
  EXPECT_THAT(failure.value_or(""), testing::HasSubstr("row=7"));
  EXPECT_DEATH(RALLY_CHECK(false, "row", 8), "row=8");
}

}  // namespace
}  // namespace rallypoint
