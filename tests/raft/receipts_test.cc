// raft/receipts.h: a directory that was rolled back is noticed, and does no harm until then.
#include <gtest/gtest.h>

#include "tests/raft/support/cluster.h"

namespace rallypoint::raft {
namespace {

class Receipts : public testing::Test {
 protected:
  Receipts() {
    cluster_.start_all();
    cluster_.make_leader(1);
    commit("a");
  }
  void commit(const std::string& command) {
    cluster_.propose(cluster_.leader()->id.value(), command);
    cluster_.settle();
    cluster_.tick_all(2);
  }
  /// The invariants rightly object to a disk that goes back, so the copy runs outside of the cluster.
  std::unique_ptr<Core> start_copy(uint64_t id, const test::Disk& disk, std::vector<Receipt> kept = {}) {
    return std::make_unique<Core>(
        cluster_.node(id).state().config, 1,
        RestoredState{disk.hard_state, disk.start, disk.entries, disk.applied, std::move(kept)});
  }
  /// Returns the next message of this kind that `from` sends to `to`.
  template <class Body>
  Message next_message(uint64_t from, uint64_t to) {
    std::optional<Message> found;
    cluster_.lose = [&](const Message& message) {
      if (!found && message.from == NodeId(from) && message.to == NodeId(to) &&
          std::holds_alternative<Body>(message.body))
        found = message;
      return true;
    };
    for (int i = 0; i < 100 && !found; ++i) cluster_.tick(from), cluster_.settle();
    cluster_.lose = nullptr;
    return found.value();
  }

  test::Cluster cluster_{{1, 2, 3}};
};

TEST_F(Receipts, AHeartbeatProvesARollbackButNotARestart) {
  const test::Disk old = cluster_.node(2).disk;
  commit("b");
  const Message heartbeat = next_message<Heartbeat>(1, 2);
  const auto restarted = start_copy(2, cluster_.node(2).disk);
  restarted->step(MessageReceived{heartbeat});
  EXPECT_FALSE(restarted->take_output().is_older_copy);

  const auto copy = start_copy(2, old);
  copy->step(MessageReceived{heartbeat});
  EXPECT_TRUE(copy->take_output().is_older_copy);
  copy->step(MessageReceived{heartbeat});
  for (int i = 0; i < 100; ++i) copy->tick();
  EXPECT_TRUE(copy->take_output().messages.empty());
}

TEST_F(Receipts, AnUncommittedEntryOfACopyIsNotAppliedEvenUnderALeaderThatSendsNone) {
  cluster_.isolate(1);
  cluster_.propose(1, "never committed");
  cluster_.settle();
  const test::Disk old = cluster_.node(1).disk;
  while (cluster_.leader() == nullptr || cluster_.leader()->id == NodeId(1)) cluster_.tick_all();
  cluster_.heal();
  cluster_.tick_all(30);
  Message heartbeat = next_message<Heartbeat>(cluster_.leader()->id.value(), 1);
  ASSERT_GE(std::get<Heartbeat>(heartbeat.body).commit, old.entries.back().index);
  heartbeat.receipts.clear();
  const auto copy = start_copy(1, old);
  copy->step(MessageReceived{heartbeat});
  EXPECT_LT(copy->commit(), old.entries.back().index);
}

TEST_F(Receipts, AFollowerProvesARollbackAfterTheLeaderHasDied) {
  const test::Disk old = cluster_.node(2).disk;
  commit("b");
  cluster_.crash(1);
  const auto copy = start_copy(2, old);
  copy->step(MessageReceived{next_message<VoteRequest>(3, 2)});
  const Output output = copy->take_output();
  EXPECT_TRUE(output.is_older_copy);
  EXPECT_TRUE(output.messages.empty());
}

TEST_F(Receipts, AVoterThatLagsRefusesARolledBackCandidateAndTellsIt) {
  const test::Disk old = cluster_.node(2).disk;
  const test::Disk lagging = cluster_.node(3).disk;
  commit("b");
  std::vector<Receipt> known = cluster_.node(1).core->receipts();
  std::erase_if(known, [](const Receipt& receipt) { return receipt.member.id != NodeId(2); });
  const auto voter = start_copy(3, lagging, known);
  const auto copy = start_copy(2, old);
  for (int i = 0; i < 20; ++i) copy->tick();
  for (Message& message : copy->take_output().messages) voter->step(MessageReceived{std::move(message)});
  const std::vector<Message> replies = voter->take_output().messages;
  ASSERT_FALSE(replies.empty());
  EXPECT_FALSE(std::get<VoteReply>(replies.front().body).granted);
  copy->step(MessageReceived{replies.front()});
  EXPECT_TRUE(copy->take_output().is_older_copy);
}

TEST_F(Receipts, ANewDirectoryIsNoCopyOfTheLostOne) {
  commit("b");
  cluster_.crash(2);
  cluster_.wipe(2);
  cluster_.start(2);
  cluster_.tick_all(60);
  EXPECT_FALSE(cluster_.node(2).state().is_older_copy);
  EXPECT_EQ(cluster_.commands(2), "a b");
}

}  // namespace
}  // namespace rallypoint::raft
