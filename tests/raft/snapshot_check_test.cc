// A follower gives up its log only for a snapshot that its driver has accepted.
#include <gtest/gtest.h>

#include "raft/core.h"

namespace rallypoint::raft {
namespace {

class SnapshotCheck : public testing::Test {
 protected:
  using Then = SnapshotChunk::Then;

  SnapshotCheck() {
    for (uint64_t id = 1; id <= 3; ++id) meta_.membership.voters.push_back({NodeId(id), DirectoryId(id)});
    RestoredState restored;
    restored.snapshot.membership = meta_.membership;
    core_.emplace(config_, 1, std::move(restored));
  }
  /// Makes all writes durable, and collects their chunks and the replies about snapshots.
  void settle() {
    for (Output output; !(output = core_->take_output()).empty();) {
      for (const Message& message : output.messages)
        if (const auto* reply = std::get_if<InstallSnapshotReply>(&message.body)) replies_.push_back(*reply);
      for (const Write& write : output.writes) {
        if (write.chunk) chunks_.push_back(*write.chunk);
        core_->step(Persisted{write.number});
      }
    }
  }
  void receive(Message::Body body, uint64_t leader = 1) {
    core_->step(
        MessageReceived{{NodeId(leader), config_.id, Term(leader), DirectoryId(leader), std::move(body)}});
    settle();
  }
  /// The snapshot has two pieces of one byte.
  void receive_piece(uint64_t offset) {
    receive(InstallSnapshot{meta_, offset, Bytes::copy_of("x"), offset == 1, 2});
  }
  uint64_t receive_all() {
    receive_piece(0);
    receive_piece(1);
    EXPECT_EQ(chunks_.back().then, Then::kCheck);
    return chunks_.back().reception;
  }
  void decide(uint64_t reception, bool is_accepted) {
    core_->step(SnapshotChecked{reception, is_accepted});
    settle();
  }
  void pass(Ticks ticks) {
    for (; ticks > 0; --ticks) {
      core_->tick();
      receive(Heartbeat{});
    }
  }
  [[nodiscard]] bool is_installed() const { return core_->commit() == meta_.index; }

  const Config config_{.id = NodeId(3), .directory = DirectoryId(3), .checks_snapshots = true};
  SnapshotMeta meta_{Term(1), Index(9), {}};
  std::optional<Core> core_;
  std::vector<SnapshotChunk> chunks_;
  std::vector<InstallSnapshotReply> replies_;
};

TEST_F(SnapshotCheck, ItIsInstalledOnlyAfterTheCheckHoweverLongThatTakes) {
  const uint64_t reception = receive_all();
  pass(2 * config_.snapshot_expiry_ticks());
  receive_piece(0);
  EXPECT_EQ(chunks_.size(), 2U);
  EXPECT_FALSE(is_installed() || replies_.back().installed);
  decide(reception, true);
  EXPECT_TRUE(is_installed() && replies_.back().installed);
}

TEST_F(SnapshotCheck, ARepeatedFirstPieceIsWrittenOnceButADifferentOneBeginsAnew) {
  for (int i = 0; i < 3; ++i) receive_piece(0);
  EXPECT_EQ(chunks_.size(), 1U);
  ASSERT_EQ(replies_.size(), 3U);
  EXPECT_EQ(replies_.back().next_offset, 1U);
  receive(InstallSnapshot{meta_, 0, Bytes::copy_of("y"), false, 2});
  ASSERT_EQ(chunks_.size(), 2U);
  EXPECT_EQ(chunks_.back().data.view(), "y");
}

TEST_F(SnapshotCheck, ARefusedOneBeginsAgainAfterAPause) {
  const uint64_t refused = receive_all();
  decide(refused, false);
  receive_piece(0);
  EXPECT_EQ(chunks_.back().then, Then::kDiscard);
  pass(config_.resend_ticks());
  receive_piece(1);
  EXPECT_EQ(replies_.back().next_offset, 0U);

  const uint64_t second = receive_all();
  decide(refused, true);
  EXPECT_FALSE(is_installed());
  decide(second, true);
  EXPECT_TRUE(is_installed());
}

TEST_F(SnapshotCheck, ANewTermDiscardsIt) {
  const uint64_t reception = receive_all();
  receive(Heartbeat{}, /*leader=*/2);
  decide(reception, true);
  EXPECT_FALSE(is_installed());
  EXPECT_EQ(chunks_.back().then, Then::kDiscard);
}

TEST_F(SnapshotCheck, ATransferWithoutProgressExpires) {
  receive_piece(0);
  pass(config_.snapshot_expiry_ticks() - 1);
  EXPECT_EQ(chunks_.back().then, Then::kWait);
  pass(1);
  EXPECT_EQ(chunks_.back().then, Then::kDiscard);
}

}  // namespace
}  // namespace rallypoint::raft
