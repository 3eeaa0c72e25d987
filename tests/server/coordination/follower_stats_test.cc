// server/coordination/follower_stats.h, in a time of our own.
#include "server/coordination/follower_stats.h"

#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

const NodeId kFollower(2);

Instant at(int64_t ms) { return Instant{ms * 1000}; }

raft::Message append(uint64_t previous, size_t entries) {
  raft::AppendRequest request;
  request.previous.index = Index(previous);
  request.entries.resize(entries);
  return {.from = NodeId(1), .to = kFollower, .body = std::move(request)};
}

raft::Message reply(bool accepted, uint64_t match) {
  raft::AppendReply body;
  body.accepted = accepted;
  body.match = Index(match);
  return {.from = kFollower, .to = NodeId(1), .body = body};
}

TEST(FollowerStats, TimeAnAppendUntilAllOfItIsThere) {
  FollowerStats stats;
  stats.sent(append(10, 5), at(0));
  stats.sent(append(15, 5), at(1));  // is not measured: one at a time
  stats.received(reply(true, 12), at(2));
  EXPECT_EQ(stats.of(kFollower).latency_current_ms, 0) << "12 is not yet 15";
  stats.received(reply(true, 20), at(4));
  stats.sent(append(20, 1), at(10));
  stats.received(reply(true, 21), at(12));
  const FollowerView view = stats.of(kFollower);
  EXPECT_EQ(view.id, 2u);
  EXPECT_EQ(view.append_success, 3u);
  EXPECT_EQ(view.latency_current_ms, 2);
  EXPECT_EQ(view.latency_minimum_ms, 2);
  EXPECT_EQ(view.latency_maximum_ms, 4);
  EXPECT_EQ(view.latency_average_ms, 3);
  EXPECT_EQ(view.latency_deviation_ms, 1);
}

TEST(FollowerStats, TimeAHeartbeatThatWantsAnAnswer) {
  const auto beat = [](uint64_t round) { return raft::Message{.from = NodeId(1), .to = kFollower, .body = raft::Heartbeat{Index(), round}}; };
  const auto answer = [](uint64_t round) { return raft::Message{.from = kFollower, .to = NodeId(1), .body = raft::HeartbeatReply{round, Index()}}; };
  FollowerStats stats;
  stats.sent(beat(0), at(0));  // wants none
  stats.sent(beat(7), at(10));
  stats.sent(beat(8), at(11));  // one at a time
  stats.received(answer(6), at(12));
  EXPECT_EQ(stats.of(kFollower).round_trips.count(), 0u) << "an answer to an earlier one";
  stats.received(answer(7), at(13));
  stats.received(answer(8), at(14));
  EXPECT_EQ(stats.of(kFollower).round_trips.count(), 1u);
  EXPECT_EQ(stats.of(kFollower).round_trips.sum_us, 3000u);
  stats.sent(beat(9), at(100));  // lost
  stats.sent(beat(10), at(60'000));
  stats.received(answer(10), at(60'001));
  EXPECT_EQ(stats.of(kFollower).round_trips.sum_us, 4000u);
}

TEST(FollowerStats, CountRefusalsAndForgetWhatWasLost) {
  FollowerStats stats;
  stats.sent(append(10, 1), at(0));
  stats.received(reply(false, 0), at(1));
  EXPECT_EQ(stats.of(kFollower).append_failure, 1u);
  stats.sent(append(10, 1), at(60'000));  // the first never arrived: a minute is not how long an append takes
  stats.received(reply(true, 11), at(60'003));
  EXPECT_EQ(stats.of(kFollower).latency_maximum_ms, 3);
  stats.clear();
  EXPECT_EQ(stats.of(kFollower).append_failure, 0u);
}

}  // namespace
}  // namespace rallypoint::server
