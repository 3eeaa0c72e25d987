// raft/election.h and raft/leader_disk.h with the server's default timing: how many ticks it takes to replace
// a leader, and when it is not replaced.
#include <gtest/gtest.h>

#include "tests/raft/support/cluster.h"

namespace rallypoint::raft {
namespace {

class TimedCluster : public test::Cluster {
 public:
  explicit TimedCluster(std::vector<uint64_t> voters) : Cluster(std::move(voters)) {
    base.heartbeat_ticks = 10;
    base.election_ticks = 100;
    base.leader_silence_ticks = 60;
    base.disk_stall_ticks = 300;
    start_all();
    elect();
  }

  /// Cuts the leader off after a write that `behind` has missed. Returns the ticks until another one leads.
  int replace_leader(uint64_t behind) {
    const uint64_t old = leader()->id.value();
    cut(old, behind);
    propose(old, "a");
    settle();
    isolate(old);
    int ticks = 0;
    for (; ticks < 1000 && (leader() == nullptr || leader() == &node(old)); ++ticks) tick_all();
    heal();
    tick_all(150);
    return ticks;
  }

  /// Cuts the leader off after a write that member 3 has missed.
  void leave_only_member_2_able_to_win() {
    cut(1, 3);
    propose(1, "a");
    settle();
    isolate(1);
  }

  /// Runs under load while each sync takes sync_ticks_min to 300 ticks, but for those of member `fast`.
  void run_with_slow_disks(int ticks, uint64_t fast = 0) {
    for (int tick = 0; tick < ticks; ++tick) {
      for (auto& [id, member] : nodes)
        if (id != fast) advance_sync(*member, syncs_[id]);
      if (tick % 70 == 0 && leader() != nullptr) propose(leader()->id.value(), "a");
      tick_all();
    }
  }

  uint64_t sync_ticks_min = 100;

 private:
  struct Sync {
    size_t writes = 0;  ///< it covers only those that were there when it began
    uint64_t ticks_left = 0;
  };

  void advance_sync(test::Node& member, Sync& running) {
    member.disk_stalls = true;
    if (running.writes == 0)
      running = {member.unsynced.size(), sync_ticks_min + random_.below(301 - sync_ticks_min)};
    if (!member.up() || running.writes == 0 || --running.ticks_left > 0) return;
    const std::deque<Write> later(member.unsynced.begin() + static_cast<ptrdiff_t>(running.writes),
                                  member.unsynced.end());
    member.unsynced.resize(std::exchange(running.writes, 0));
    member.disk_stalls = false;
    sync(member.id.value());
    member.disk_stalls = true;
    member.unsynced.insert(member.unsynced.begin(), later.begin(), later.end());
  }

  Random random_{1};
  std::map<uint64_t, Sync> syncs_;
};

TEST(Failover, SilentLeaderIsReplacedInOneTermBeforeAnElectionTimeout) {
  TimedCluster cluster({1, 2, 3});
  for (uint64_t trial = 0; trial < 50; ++trial) {
    const Term term = cluster.leader()->state().term;
    const int ticks = cluster.replace_leader((cluster.leader()->id.value() + trial % 2) % 3 + 1);
    EXPECT_GE(ticks, 60);
    EXPECT_LT(ticks, 100);
    EXPECT_EQ(cluster.leader()->state().term, term + 1);
  }
}

TEST(Failover, CandidateAsksAgainUntilAVoterWithTheLongTimeoutAgrees) {
  TimedCluster cluster({1, 2, 3});
  cluster.base.leader_silence_ticks = 0;
  cluster.restart(3);
  cluster.tick_all(20);
  for (int trial = 0; trial < 20; ++trial) EXPECT_LE(cluster.replace_leader(3), 141);
}

TEST(Failover, CandidateThatAskedTooEarlyWinsAsSoonAsItsRivalAsks) {
  TimedCluster cluster({1, 2, 3});
  cluster.crash(1);
  for (uint64_t id : {2, 3}) {
    cluster.step(id, LeaderGone{NodeId(1), Term(1)});
    while (cluster.node(id).state().role == Role::kFollower) cluster.tick(id);
    cluster.settle();
  }
  EXPECT_TRUE(cluster.node(2).leads());
}

TEST(Failover, LeaderWithTheOnlyStalledDiskTransfersLeadership) {
  TimedCluster cluster({1, 2, 3});
  cluster.node(1).disk_stalls = true;
  cluster.propose(1, "a");
  cluster.tick_all(59);
  EXPECT_TRUE(cluster.node(1).leads());
  cluster.tick_all(2);
  EXPECT_TRUE(cluster.node(2).leads());
}

TEST(Failover, LeaderWithAStalledDiskStepsDownIfTransfersFail) {
  TimedCluster cluster({1, 2, 3});
  cluster.lose = [](const Message& message) { return std::holds_alternative<TimeoutNow>(message.body); };
  cluster.node(1).disk_stalls = true;
  cluster.propose(1, "a");
  cluster.tick_all(301);
  EXPECT_FALSE(cluster.node(1).leads());
}

TEST(Failover, LeaderWithADeadDiskFreesTheOnlyFollowerThatItReaches) {
  TimedCluster cluster({1, 2, 3});
  cluster.cut(1, 3);
  cluster.node(1).disk_stalls = true;
  cluster.propose(1, "a");
  cluster.tick_all(1000);
  EXPECT_TRUE(cluster.node(2).leads());
}

TEST(Failover, LeaderStaysIfAllDisksAreSlow) {
  for (const std::vector<uint64_t>& voters : {std::vector<uint64_t>{1}, {1, 2, 3}, {1, 2, 3, 4, 5}}) {
    TimedCluster cluster(voters);
    cluster.run_with_slow_disks(6000);
    EXPECT_TRUE(cluster.node(1).leads());
    EXPECT_EQ(cluster.node(1).state().term, Term(1));
    EXPECT_GE(cluster.node(1).disk.commands.size(), 70u);
  }
}

TEST(Failover, LeaderIsElectedIfAllDisksAreSlow) {
  for (const std::vector<uint64_t>& voters : {std::vector<uint64_t>{1}, {1, 2, 3}, {1, 2, 3, 4, 5}}) {
    TimedCluster cluster(voters);
    cluster.restart(1);
    cluster.run_with_slow_disks(3000);
    ASSERT_NE(cluster.leader(), nullptr) << voters.size();
    EXPECT_LE(cluster.leader()->state().term, Term(3));
    EXPECT_FALSE(cluster.leader()->disk.commands.empty());
  }
}

TEST(Failover, ACandidateWithALongTimeoutRepeatsItsLostRequests) {
  TimedCluster cluster({1, 2, 3});
  cluster.leave_only_member_2_able_to_win();
  cluster.lose = [](const Message& message) {
    const auto* request = std::get_if<VoteRequest>(&message.body);
    return request != nullptr && !request->pre_vote;
  };
  for (int tick = 0; tick < 5000 && cluster.node(2).state().election.timeout < 600; ++tick)
    cluster.tick_all();
  ASSERT_GE(cluster.node(2).state().election.timeout, 600u);
  cluster.lose = nullptr;
  cluster.tick_all(35);
  EXPECT_TRUE(cluster.node(2).leads());
}

TEST(Failover, RepeatedRequestsDoNotRestartTheTimerOfAVoter) {
  TimedCluster cluster({1, 2, 3});
  cluster.leave_only_member_2_able_to_win();
  int votes = 0;
  cluster.lose = [&](const Message& message) {
    const auto* reply = std::get_if<VoteReply>(&message.body);
    return reply != nullptr && !reply->pre_vote && ++votes > 0;
  };
  // The first tries after a silent leader are short.
  for (int tick = 0; tick < 5000 && cluster.node(2).state().election.timeout < 200; ++tick)
    cluster.tick_all();
  votes = 0;
  cluster.tick_all(90);
  EXPECT_EQ(votes, 2);
  EXPECT_EQ(cluster.node(3).state().election.elapsed, 90u);
}

TEST(Failover, ACandidateWithAFastDiskWaitsForTheVotesOfSlowOnes) {
  TimedCluster cluster({1, 2, 3});
  cluster.leave_only_member_2_able_to_win();
  cluster.sync_ticks_min = 250;
  cluster.run_with_slow_disks(3000, 2);
  EXPECT_TRUE(cluster.node(2).leads());
}

}  // namespace
}  // namespace rallypoint::raft
