// server/coordination/calls/proposal_window.h, in a model of members that share a log.
#include "server/coordination/calls/proposal_window.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <array>
#include <deque>
#include <tuple>
#include <utility>

#include "raft/base/random.h"

namespace rallypoint::server {
namespace {

/// The log takes `rate` bytes a second, and each write is applied `delay_ms` later.
struct SharedLogModel {
  static constexpr uint64_t kCost = 2000;
  struct Member {
    ProposalWindow window;
    uint64_t waiting = 0, sequence = 0, applied = 0;
  };
  struct Write {
    Member* member;
    uint64_t sequence;
    Instant proposed, applied;
  };

  void run(int64_t milliseconds) {
    slowest = {};
    for (Member& member : members) member.applied = 0;
    for (int64_t i = 0; i < milliseconds; ++i) {
      now = now + Duration::millis(1);
      for (; !log.empty() && log.front().applied <= now; log.pop_front()) apply(log.front());
      for (Member& member : members) propose(member);
    }
  }
  void apply(const Write& write) {
    for (Member& member : members) member.window.on_entry_applied(kCost, write.proposed);
    write.member->window.on_write_applied(write.sequence, now);
    ++write.member->applied;
    slowest = std::max(slowest, now - write.proposed);
  }
  void propose(Member& member) {
    const uint64_t before = member.sequence;
    const auto delay = Duration::micros(delay_ms * static_cast<int64_t>(random.between(800, 1200)));
    for (; member.waiting > 0 && member.window.has_room(); --member.waiting) {
      member.window.add(++member.sequence, kCost, /*uses_reserve=*/false);
      busy_until = std::max(busy_until, now) + Duration::micros(int64_t{kCost} * 1'000'000 / rate);
      log.push_back({&member, member.sequence, now, busy_until + delay});
    }
    if (member.sequence != before) member.window.on_proposed(member.sequence, now);
    if (member.waiting > 0) member.window.on_full();
  }
  void write_once() {
    for (Member& member : members) member.waiting = 1;
    run(2000);
  }
  /// Of the capacity, in a run() of so many seconds.
  [[nodiscard]] double share_of(size_t member, int64_t seconds) const {
    return static_cast<double>(members[member].applied * kCost) / static_cast<double>(rate * seconds);
  }

  int64_t rate, delay_ms;
  std::array<Member, 3> members = {};
  std::deque<Write> log = {};
  Instant now = {}, busy_until = {};
  Duration slowest = {};
  Random random{1};
};

class FloodedLog : public testing::TestWithParam<std::tuple<int, int, int>> {};
INSTANTIATE_TEST_SUITE_P(MegabytesDelayMembers, FloodedLog,
                         testing::Combine(testing::Values(1, 20), testing::Values(1, 15, 30, 60, 200),
                                          testing::Values(1, 3)));

TEST_P(FloodedLog, StaysBusyAndShortAndIsShared) {
  const auto [megabytes, delay_ms, members] = GetParam();
  SharedLogModel model{megabytes * int64_t{1'000'000}, delay_ms};
  model.write_once();
  for (int i = 0; i < members; ++i) {
    model.members[i].waiting = UINT64_MAX;
    model.run(8000);
  }
  // The first windows rest on an assumed rate, and a slower log needs this long for them.
  model.run(members * static_cast<int64_t>(ProposalWindow::kSizeMax) * 1000 / model.rate);
  model.run(30'000);
  EXPECT_GT(model.share_of(0, 30) + model.share_of(1, 30) + model.share_of(2, 30), 0.8);
  for (int i = 0; i < members; ++i) EXPECT_GT(model.share_of(i, 30), 0.5 / members) << i;
  EXPECT_LT(model.slowest, Duration::millis(250 + 6 * delay_ms));
}

TEST(ProposalWindow, ABurstOnSlowSyncsTakesFewRoundTrips) {
  SharedLogModel model{100'000'000, 500};
  model.write_once();
  model.members[0].waiting = 10'000;
  model.run(1500);
  EXPECT_EQ(model.members[0].applied, 10'000U);
}

TEST(ProposalWindow, ASlowLogGetsLargeBatchesUnlessTheyTakeTooLong) {
  for (const auto& [rate, size] : {std::pair(2'000'000, 96 << 10), {600'000, 72'000}, {200'000, 32 << 10}}) {
    SharedLogModel model{rate, 1};
    model.write_once();
    model.members[0].waiting = UINT64_MAX;
    model.run(5000);
    EXPECT_NEAR(static_cast<double>(model.members[0].window.size()), size, 2000) << rate;
  }
}

TEST(ProposalWindow, ABurstGetsLargerBatchesThanALastingLoad) {
  SharedLogModel model{20'000'000, 1};
  model.write_once();
  model.members[0].waiting = UINT64_MAX;
  model.run(800);
  EXPECT_GT(model.slowest, Duration::millis(100));
  EXPECT_LT(model.slowest, Duration::millis(150));
  model.run(3000);
  model.run(1000);
  EXPECT_LT(model.slowest, Duration::millis(40));
}

TEST(ProposalWindow, FollowsADelayThatChangesUnderLoad) {
  SharedLogModel model{20'000'000, 1};
  model.members[0].waiting = UINT64_MAX;
  model.run(2000);
  model.delay_ms = 200;
  model.run(8000);
  model.run(10'000);
  EXPECT_GT(model.share_of(0, 10), 0.75);
  model.delay_ms = 1;
  model.run(10'000);
  model.run(1000);
  EXPECT_LT(model.slowest, Duration::millis(100));
}

TEST(ProposalWindow, FollowsARateThatFallsUnderLoad) {
  SharedLogModel model{40'000'000, 1};
  model.members[0].waiting = UINT64_MAX;
  model.run(2000);
  model.rate = 2'000'000;
  model.run(5000);
  model.run(1000);
  EXPECT_LT(model.slowest, Duration::millis(100));
}

}  // namespace
}  // namespace rallypoint::server
