#include "server/clients/client_port/gather_policy.h"

#include <gtest/gtest.h>

#include <vector>

namespace rallypoint::server {
namespace {

class Gathering : public testing::Test {
 protected:
  /// Makes rounds of 200 microseconds that answer these numbers of calls in turn. Returns how many
  /// milliseconds they go on, at most 100.
  int64_t lasts(const std::vector<size_t>& answers, int64_t cpu_us_per_round) {
    const Instant began = now = std::max(now, policy.next_try());
    policy.begin(now, cpu);
    for (size_t round = 0; round < 500; ++round) {
      now = now + Duration::micros(200);
      cpu.us += cpu_us_per_round;
      if (!policy.after_round(answers[round % answers.size()], now, cpu)) break;
    }
    return (now - began).us / 1000;
  }

  GatherPolicy policy;
  Instant now;
  Duration cpu;
};

TEST_F(Gathering, GoesOnOnlyForManyCallersAndManyCalls) {
  EXPECT_EQ(lasts({0, 0, 0, 16}, 100), 100);
  EXPECT_EQ(lasts({2}, 20), 20);
  EXPECT_EQ(lasts({0, 0, 0, 0, 4}, 20), 20);
}

TEST_F(Gathering, EndsEarlyIfOneThreadIsTooLittle) {
  EXPECT_EQ(lasts({64}, 200), 3);
}

TEST_F(Gathering, FailedTriesBecomeRarerUntilOneSucceeds) {
  for (int i = 0; i < 10; ++i) lasts({1}, 20);
  EXPECT_EQ(policy.next_try() - now, GatherPolicy::kRetryMax);
  lasts({8}, 20);
  lasts({1}, 20);
  EXPECT_EQ(policy.next_try(), now);
}

}  // namespace
}  // namespace rallypoint::server
