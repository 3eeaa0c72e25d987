// Which writes Proposals admits under overload, and which it refuses. Time is virtual.
#include <gtest/gtest.h>

#include <algorithm>
#include <deque>
#include <map>
#include <vector>

#include "server/coordination/calls/proposals.h"
#include "server/state/command.pb.h"
#include "tests/support/test_accounts.h"

namespace rallypoint::server {
namespace {

/// The log applies one write in each millisecond.
class OverloadedMember : public testing::Test {
 protected:
  struct Writer {
    uint64_t user = 0, connections = 1;
    size_t bytes = 2000;
    Duration timeout = Duration::seconds(5);
    WriteTraits traits = {};
    Proposals::Kind kind = Proposals::Kind::kV3;
    std::vector<uint64_t> applied = {};
    size_t sent = 0, refused = 0, timed_out = 0;
    Duration slowest = {};
  };

  OverloadedMember() { proposals.set_incarnation(1); }

  void send(Writer& writer, int count) {
    pb::Command command;
    command.mutable_v3_write()->set_request(std::string(writer.bytes, 'v'));
    const uint64_t first_connection = (&writer == &flood ? 1000 : 0);
    for (int i = 0; i < count; ++i) {
      const Account account = accounts[first_connection + writer.sent++ % writer.connections];
      const Call call{.token = calls.size(), .account = account, .user = writer.user};
      if (!writer.traits.is_retried &&
          account.flood_mark()->refuse(call.caller, writer.bytes, writer.timeout))
        ++writer.refused;
      else
        proposals.add(call, writer.kind, command.SerializeAsString(), now + writer.timeout, writer.traits);
      calls.emplace_back(&writer, now);
    }
  }
  /// The rates are writes in 10 ms.
  void run(int milliseconds, int flood_rate = 0, int other_rate = 0) {
    for (int i = 0; i < milliseconds; ++i) {
      if (i % 10 == 0) send(flood, flood_rate), send(other, other_rate);
      for (Bytes& command : proposals.take(now)) log.push_back(std::move(command));
      proposals.set_time(now = now + Duration::millis(1));
      if (!log.empty() && !is_stalled) apply();
      proposals.refuse_late(now, [&](const auto& waiter) { ++calls[waiter.call.token].first->refused; });
      proposals.expire(now, [&](const auto& waiter, bool) {
        ++calls[waiter.call.token].first->timed_out;
        return false;
      });
    }
  }
  void apply() {
    pb::Command command;
    ASSERT_TRUE(command.ParseFromString(log.front().to_string()));
    proposals.on_entry_applied(log.front().size(), 1, now);
    log.pop_front();
    if (const auto waiter = proposals.finish(command.sequence())) {
      const auto [writer, sent] = calls[waiter->call.token];
      writer->applied.push_back(waiter->call.token);
      writer->slowest = std::max(writer->slowest, now - sent);
    }
  }

  TestAccounts accounts;
  Proposals proposals{NodeId(1)};
  Writer flood, other;
  std::vector<std::pair<Writer*, Instant>> calls;
  std::deque<Bytes> log;
  Instant now;
  bool is_stalled = false;
};

TEST_F(OverloadedMember, ABurstThatFitsIntoItsTimeSucceedsInOrder) {
  send(flood, 4800);
  run(5000);
  EXPECT_EQ(flood.applied.size(), 4800U);
  EXPECT_TRUE(std::ranges::is_sorted(flood.applied));
}

TEST_F(OverloadedMember, ABurstThatSucceedsOnlyInOrderKeepsIt) {
  run(2000, 33);
  run(5000);
  EXPECT_EQ(flood.applied.size(), 6600U);
  EXPECT_TRUE(std::ranges::is_sorted(flood.applied));
}

TEST_F(OverloadedMember, ALastingOverloadServesTheNewestWritesAndDelaysNoOthers) {
  run(8000, 30, 1);
  const size_t earlier = flood.applied.size(), first_call = calls.size();
  run(2000, 30, 1);
  const auto is_old = [&](uint64_t call) { return call < first_call; };
  EXPECT_LT(
      std::count_if(flood.applied.begin() + static_cast<ptrdiff_t>(earlier), flood.applied.end(), is_old),
      400);
  run(3000, 30, 1);
  flood.slowest = {};
  run(2000, 30, 1);
  EXPECT_LT(flood.slowest, Duration::millis(300));
  EXPECT_LT(proposals.waiting(), 1000U);
  EXPECT_GT(flood.applied.size(), 13'400U);
  EXPECT_GT(flood.refused, 5000U);
  EXPECT_EQ(flood.timed_out + other.timed_out + other.refused, 0U);
  EXPECT_LT(other.slowest, Duration::millis(250));
  EXPECT_TRUE(std::ranges::is_sorted(other.applied));
  EXPECT_TRUE(proposals.overload().is_overloaded);
  run(200);
  send(flood, 1);
  run(200);
  EXPECT_EQ(std::ranges::count(flood.applied, calls.size() - 1), 1);
  run(10'000);
  EXPECT_FALSE(proposals.overload().is_overloaded);
  EXPECT_EQ(proposals.overload().refused_writes, flood.refused);
  EXPECT_EQ(accounts.pools->used(Pool::kWaiting), 0U);

  flood = {};
  send(flood, 4000);
  run(5000);
  EXPECT_EQ(flood.applied.size(), 4000U);
  EXPECT_TRUE(std::ranges::is_sorted(flood.applied));
}

TEST_F(OverloadedMember, ABurstSucceedsRightAfterOtherWritesHaveRunOutOfTime) {
  send(flood, 5200);
  run(5100);
  ASSERT_GE(flood.refused, WriteQueue::kLineFailures);
  flood = {};
  send(flood, 3000);
  run(3100);
  EXPECT_EQ(flood.applied.size(), 3000U);
}

TEST_F(OverloadedMember, CancellationsLongBeforeTheDeadlineFailNoOtherWrite) {
  send(flood, 1000);
  run(300);
  accounts[1000].flood_mark()->set_backlog_age(Duration::seconds(1));
  // The first of them are in the log, and the others wait for it.
  for (uint64_t token = 300; token < 700; ++token) proposals.withdraw({nullptr, token}, Proposals::Kind::kV3);
  send(flood, 2000);
  run(200, 10);
  run(4000);
  EXPECT_EQ(flood.refused + flood.timed_out, 0U);
  EXPECT_TRUE(std::ranges::is_sorted(flood.applied));
}

TEST_F(OverloadedMember, CancellationsInAnOutageFailNoLaterWrite) {
  is_stalled = true;
  send(flood, 1000);
  accounts[1000].flood_mark()->set_backlog_age(flood.timeout);
  run(1500);
  for (uint64_t token = 900; token < 950; ++token)
    ASSERT_TRUE(proposals.withdraw({nullptr, token}, Proposals::Kind::kV3));
  run(1200, 1);
  is_stalled = false;
  run(2000);
  EXPECT_EQ(flood.applied.size(), 1070U);
}

TEST_F(OverloadedMember, AConnectionWhoseAnswersComeTooLateLosesTheBacklogOfItsSocket) {
  send(flood, 20);
  run(2);
  FloodMark& mark = *accounts[1000].flood_mark();
  mark.set_backlog_age(flood.timeout);
  for (uint64_t token = 2; token < 2 + WriteQueue::kLineFailures; ++token) {
    EXPECT_FALSE(mark.is_set());
    EXPECT_FALSE(proposals.withdraw({nullptr, token}, Proposals::Kind::kV3));
  }
  EXPECT_TRUE(mark.is_set());
  send(flood, 1);
  EXPECT_EQ(flood.refused, 0U);
  mark.set_is_behind(true);
  send(flood, 1);
  EXPECT_EQ(flood.refused, 1U);
  run(1100);
  EXPECT_FALSE(mark.is_set());
}

TEST_F(OverloadedMember, TheNextConnectionOfAnAccountInheritsNoOverload) {
  flood.timeout = Duration::seconds(1);
  run(4000, 30);
  ASSERT_GT(flood.refused, 1000U);
  accounts[1000].flood_mark()->on_closed();
  run(300);
  flood = {.timeout = Duration::seconds(1)};
  run(300, 30);
  run(1000);
  EXPECT_EQ(flood.applied.size(), 900U);
}

TEST_F(OverloadedMember, AWriteThatItsClientWouldRepeatKeepsItsWholeTime) {
  flood = {.timeout = Duration::seconds(1), .traits = {.is_retried = true}};
  run(5000, 30);
  EXPECT_GT(proposals.waiting(), 1500U);
}

TEST_F(OverloadedMember, AnOrderedStreamKeepsItsOrderAfterManyCancellations) {
  flood.traits.ordered_stream = 5;
  send(flood, 1000);
  accounts[1000].flood_mark()->set_backlog_age(flood.timeout);
  run(200);
  for (uint64_t token = 900; token < 950; ++token)
    ASSERT_TRUE(proposals.withdraw({nullptr, token}, Proposals::Kind::kV3));
  run(500, 30);
  run(3000);
  EXPECT_EQ(flood.applied.size(), 2450U);
  EXPECT_TRUE(std::ranges::is_sorted(flood.applied));
}

TEST_F(OverloadedMember, WritesWithLittleTimeDoNotFailABurstWithMore) {
  send(flood, 2000);
  flood.timeout = Duration::millis(200);
  run(500, 5);
  flood.timeout = Duration::seconds(5);
  send(flood, 2000);
  run(5000);
  EXPECT_EQ(flood.refused, 250U);
  EXPECT_EQ(flood.applied.size(), 4000U);
}

TEST_F(OverloadedMember, AUserGainsNothingByMoreConnections) {
  flood = {.user = 16, .connections = 50};
  other.user = 17;
  run(4000, 30, 10);
  EXPECT_GT(other.applied.size(), 1900U);
  EXPECT_GT(flood.applied.size(), 1900U);
  EXPECT_EQ(proposals.overload().user, 16U);
}

TEST_F(OverloadedMember, ALargeWriteGetsThroughAmongManySmallOnes) {
  flood.connections = 500;
  send(flood, 500);
  other.bytes = 1 << 20;
  send(other, 1);
  run(1000, 10);
  EXPECT_EQ(other.applied.size(), 1U);
}

TEST_F(OverloadedMember, SmallWritesOvertakeTheBulkWritesOfTheirConnection) {
  flood.bytes = 1 << 20;
  send(flood, 20);
  flood.bytes = 1;
  send(flood, 1);
  run(2);
  EXPECT_EQ(flood.applied, (std::vector<uint64_t>{0, 20}));
}

TEST_F(OverloadedMember, UrgentWritesAndRenewalsDoNotWaitUnlessTheyAreAFlood) {
  send(flood, 1000);
  proposals.take(now);
  flood.traits.priority = WritePriority::kUrgent;
  send(flood, 1000);
  EXPECT_EQ(proposals.take(now).size(), Proposals::kUrgentCostMax / proposal_cost(flood.bytes) + 1);
  flood.kind = Proposals::Kind::kRenewals;
  send(flood, 1);
  EXPECT_EQ(proposals.take(now).size(), 1U);
}

TEST_F(OverloadedMember, AnOrderedStreamWaitsBeyondItsTimeout) {
  flood = {.connections = 7, .timeout = Duration::seconds(1), .traits = {.ordered_stream = 5}};
  send(flood, 3000);
  run(3100);
  EXPECT_EQ(flood.applied.size(), 3000U);
  EXPECT_TRUE(std::ranges::is_sorted(flood.applied));
}

TEST_F(OverloadedMember, WritesThatHaveTimedOutStillFillTheWindow) {
  flood.timeout = Duration::millis(5);
  run(3000, 100);
  EXPECT_LT(log.size(), 200U);
}

TEST_F(OverloadedMember, AnOutageIsNoOverloadAndLostWritesDoNotBlockLaterOnes) {
  is_stalled = true;
  send(flood, 1000);
  run(5000);
  EXPECT_EQ(flood.timed_out, 1000U);
  EXPECT_FALSE(proposals.overload().is_overloaded);
  log.clear();
  is_stalled = false;
  send(flood, 100);
  run(200);
  EXPECT_EQ(flood.applied.size(), 100U);
}

TEST_F(OverloadedMember, OnlyAWaitingWriteIsWithdrawn) {
  send(flood, 1000);
  EXPECT_FALSE(proposals.withdraw({nullptr, 0}, Proposals::Kind::kV3));
  EXPECT_TRUE(proposals.withdraw({nullptr, 999}, Proposals::Kind::kV3));
  run(1100);
  EXPECT_EQ(flood.applied.size(), 999U);
}

}  // namespace
}  // namespace rallypoint::server
