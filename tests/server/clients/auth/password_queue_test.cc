#include "server/clients/auth/password_queue.h"

#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

class PasswordJobs : public testing::Test {
 protected:
  using enum PasswordQueue::Outcome;

  static PasswordJob login(const std::string& address, const std::string& user, const std::string& password) {
    return {.address = address,
            .login = address + " " + user,
            .fingerprint = user + password,
            .waiters = std::vector<PasswordJob::Done>(1)};
  }
  /// Returns how many milliseconds the job had to wait.
  int run(const PasswordJob& job, PasswordQueue::Outcome outcome) {
    EXPECT_TRUE(queue.add(job, now));
    int waited = 0;
    for (; queue.next(now) == nullptr; waited += 50) now = now + Duration::millis(50);
    queue.finish(*queue.next(now), outcome, now);
    return waited;
  }

  PasswordQueue queue;
  Instant now;
};

TEST_F(PasswordJobs, FailuresDelayOnlyTheirUserAndAddress) {
  for (const int delay : {0, 0, 0, 250, 500, 1000, 2000, 4000, 4000})
    EXPECT_EQ(run(login("a", "u", "wrong"), kWrong), delay);
  EXPECT_EQ(run(login("b", "u", "right"), kCorrect), 0);
  EXPECT_EQ(run(login("a", "v", "right"), kCorrect), 0);
  EXPECT_TRUE(queue.may_skip_queue(login("c", "u", "right"), now));
  EXPECT_FALSE(queue.may_skip_queue(login("a", "u", "right"), now));
  now = now + PasswordQueue::kFailuresKept + Duration::seconds(1);
  for (const int delay : {0, 0, 0, 250}) EXPECT_EQ(run(login("a", "u", "wrong"), kWrong), delay);
}

TEST_F(PasswordJobs, ACorrectGuessDoesNotOvertakeWrongOnes) {
  run(login("a", "u", "right"), kCorrect);
  queue.add(login("b", "u", "wrong"), now);
  EXPECT_FALSE(queue.may_skip_queue(login("b", "u", "right"), now));
}

TEST_F(PasswordJobs, AFloodIsBoundedAndDelaysOthersByOneJob) {
  size_t added = 0;
  while (queue.add(login("a", std::to_string(added), "wrong"), now)) ++added;
  EXPECT_EQ(added, PasswordQueue::kJobsPerAddressMax);
  for (int i = 0; i < 1000; ++i) EXPECT_TRUE(queue.add(login("b", "u", "right"), now));
  EXPECT_EQ(queue.finish(*queue.next(now), kWrong, now).size(), 1U);
  EXPECT_EQ(queue.finish(*queue.next(now), kCorrect, now).size(), 1000U);
}

}  // namespace
}  // namespace rallypoint::server
