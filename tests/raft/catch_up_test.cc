// How a follower that is far behind returns: from the log on the disk, or with many pieces of a snapshot at
// once.
#include <gtest/gtest.h>

#include <algorithm>

#include "tests/raft/support/cluster.h"

namespace rallypoint::raft {
namespace {

class CatchUp : public testing::Test {
 protected:
  void start(uint32_t snapshot_format = 0) {
    cluster.base.snapshot_chunk_bytes = 3;
    cluster.base.snapshot_pieces_max = 8;
    cluster.base.snapshot_format = snapshot_format;
    cluster.start_all();
    cluster.make_leader(1);
    write(1, 1);
    cluster.crash(3);
    cluster.tick_all(25);
  }
  void write(uint64_t leader, int commands) {
    for (int i = 0; i < commands; ++i) cluster.propose(leader, "word" + std::to_string(++words_));
    cluster.settle();
    cluster.compact(leader);
    cluster.settle();
  }
  void expect_return(uint64_t leader, size_t snapshots) {
    if (!cluster.node(3).up()) cluster.start(3);
    cluster.tick_all(40);
    EXPECT_EQ(cluster.commands(3), cluster.commands(leader));
    EXPECT_EQ(cluster.node(leader).snapshots.size(), snapshots);
    cluster.compact(leader);
    EXPECT_FALSE(cluster.node(leader).core->keeps_entries());
  }
  /// Counts the pieces that the leader has sent and the follower has not confirmed.
  void watch_pieces() {
    cluster.lose = [this](const Message&) {
      const auto& transfer = cluster.node(1).state().leading->followers[1].transfer;
      if (transfer) pieces_max = std::max(pieces_max, (transfer->next - transfer->offset) / 3);
      return false;
    };
  }

  test::Cluster cluster{{1, 2, 3}};
  uint64_t pieces_max = 0;

 private:
  int words_ = 0;
};

TEST_F(CatchUp, AFollowerWithinTheLimitNeedsNoSnapshot) {
  cluster.limits.absent_bytes_max = 10'000;
  start();
  for (int i = 0; i < 5; ++i) write(1, 5);
  EXPECT_EQ(cluster.node(1).core->first_index(), cluster.node(1).core->commit() + 1);
  expect_return(1, 0);
}

TEST_F(CatchUp, NothingIsKeptForAFollowerBeyondTheLimit) {
  cluster.limits.absent_bytes_max = 1000;
  start();
  write(1, 20);
  EXPECT_FALSE(cluster.node(1).core->keeps_entries());
  write(1, 1);
  EXPECT_FALSE(cluster.node(1).core->keeps_entries());
  expect_return(1, 1);
}

TEST_F(CatchUp, AFormerLeaderFindsWhereItsLogMeetsTheKeptOne) {
  cluster.limits.absent_bytes_max = 10'000;
  cluster.start_all();
  cluster.make_leader(3);
  cluster.settle();
  cluster.isolate(3);
  for (int i = 0; i < 9; ++i) cluster.propose(3, "lost");
  cluster.tick_all(40);
  const uint64_t leader = cluster.leader()->id.value();
  ASSERT_NE(leader, 3U);
  write(leader, 20);
  cluster.heal();
  expect_return(leader, 0);
}

TEST_F(CatchUp, AWrongEntryFromTheDiskIsNotSent) {
  cluster.limits.absent_bytes_max = 10'000;
  start();
  write(1, 10);
  Entry& entry = cluster.node(1).kept.rbegin()->second;
  entry = {entry.term - 1, entry.index, entry.kind, Bytes::copy_of("replaced")};
  expect_return(1, 1);
}

TEST_F(CatchUp, EntriesThatMustGoAreNotKept) {
  cluster.limits.absent_bytes_max = 10'000;
  start();
  write(1, 10);
  cluster.limits.forget_to = cluster.node(1).core->commit() - 5;
  write(1, 1);
  expect_return(1, 1);
}

TEST_F(CatchUp, ManyPiecesAreUnderWay) {
  start(1);
  write(1, 30);
  watch_pieces();
  expect_return(1, 1);
  EXPECT_EQ(pieces_max, 8U);
}

TEST_F(CatchUp, AnOlderReleaseGetsOnePieceAtATime) {
  start(1);
  write(1, 30);
  cluster.base.snapshot_format = 0;
  watch_pieces();
  expect_return(1, 1);
  EXPECT_EQ(pieces_max, 1U);
}

TEST_F(CatchUp, AFollowerThatReturnsWithAnOlderReleaseGetsAnotherSnapshot) {
  start(7);
  write(1, 30);
  int pieces = 0;
  cluster.lose = [&](const Message& message) {
    return std::holds_alternative<InstallSnapshot>(message.body) && ++pieces > 5;
  };
  cluster.start(3);
  cluster.tick_all(12);
  ASSERT_GT(pieces, 5);
  EXPECT_EQ(cluster.node(3).core->reception().value().bytes, 15U);
  EXPECT_EQ(cluster.node(3).core->reception().value().size, cluster.commands(1).size());
  cluster.base.snapshot_format = 0;
  cluster.restart(3);
  cluster.lose = [&](const Message& message) {
    if (std::holds_alternative<InstallSnapshot>(message.body)) {
      EXPECT_EQ(cluster.node(1).state().leading->followers[1].transfer->format, 0U);
    }
    return false;
  };
  expect_return(1, 1);
}

TEST_F(CatchUp, ATransferBeginsAgainWhenItsSnapshotIsMadeAgain) {
  start(7);
  write(1, 30);
  cluster.lose = [](const Message& message) {
    const auto* piece = std::get_if<InstallSnapshot>(&message.body);
    return piece != nullptr && piece->offset > 9;
  };
  cluster.start(3);
  cluster.tick_all(12);
  const auto& transfer = cluster.node(1).state().leading->followers[1].transfer;
  ASSERT_GT(transfer.value().offset, 0U);
  cluster.step(1, SnapshotReady{transfer->meta, transfer->size, /*format=*/0});  // for another follower
  EXPECT_EQ(transfer.value().offset, 0U);
  EXPECT_EQ(transfer.value().format, 0U);
  cluster.lose = nullptr;
  expect_return(1, 1);
}

TEST_F(CatchUp, ATransferSurvivesLostPieces) {
  start(1);
  write(1, 30);
  int pieces = 0;
  cluster.lose = [&](const Message& message) {
    return std::holds_alternative<InstallSnapshot>(message.body) && ++pieces % 23 == 0;
  };
  cluster.start(3);
  cluster.tick_all(100);
  expect_return(1, 1);
}

}  // namespace
}  // namespace rallypoint::raft
