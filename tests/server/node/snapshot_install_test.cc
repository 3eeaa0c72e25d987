// A snapshot that a leader sends, from its last piece to the new state: the log goes on while the state is
// loaded, and power may fail at every step.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "server/common/threads/log_loop.h"
#include "server/common/threads/snapshot_point.h"
#include "server/common/threads/snapshotter.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "tests/server/state/support.h"
#include "tests/sim/node/disk.h"
#include "tests/storage/wal/wal_support.h"

namespace rallypoint::server {
namespace {

using storage::entries_write;
using storage::hard_state_write;

constexpr uint64_t kPoint = 50;

/// The state at kPoint, as a leader's dump.
struct LeadersState {
  LeadersState() {
    auto engine = std::make_shared<storage::MemoryEngine>();
    const auto machine = open_machine(engine);
    Effects effects;
    for (uint64_t index = 1; index <= kPoint; ++index)
      EXPECT_TRUE(
          machine
              ->apply(entry_at(index, {registration(NodeId(index), index, "n" + std::to_string(index))}),
                      effects)
              .is_ok());
    EXPECT_TRUE(machine->write_batch().is_ok());
    meta = machine->applied();
    storage::MemoryFileSystem files;
    const auto file = storage::write_snapshot(files, "dump", point_of(meta), *engine);
    EXPECT_TRUE(file.is_ok()) << file.status();
    if (file.is_ok()) bytes = files.contents(file->path);
  }
  /// The dump in pieces, as writes.
  [[nodiscard]] std::vector<raft::Write> pieces(size_t piece_bytes) const {
    std::vector<raft::Write> writes;
    for (size_t at = 0; at < bytes.size(); at += piece_bytes) {
      const std::string piece = bytes.substr(at, piece_bytes);
      writes.emplace_back().chunk =
          raft::SnapshotChunk{meta, at, Bytes(std::string(piece)), at + piece.size() == bytes.size()};
    }
    return writes;
  }

  raft::SnapshotMeta meta;
  std::string bytes;
};

/// A member's log and state on a disk that outlives it. `starts`: on threads of their own; else run() makes a
/// turn of both.
class TestMember {
 public:
  explicit TestMember(node_sim::Disk& disk, bool founded = true) : disk_(disk) {
    storage::MemoryFileSystem& files = disk.files();
    auto log =
        founded ? storage::Wal::open(files, "data/wal", storage::kTestDirectory, storage::small_segments())
                : storage::Wal::create(files, "data/wal", storage::kTestDirectory, storage::small_segments());
    status = log.status();
    if (status.is_ok()) status = open_state(files, "data", std::move(*log), opener(), booted);
    if (!status.is_ok()) return;
    Snapshotter::Callbacks callbacks;
    callbacks.installed = [this](std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta&) {
      retired = std::exchange(booted.machine, open_machine(std::move(engine)));
      return Status::ok();
    };
    callbacks.fatal = [this](const Status& why) { status = why; };
    callbacks.open_engine = opener();
    const std::string snapshots = booted.state_directory->snapshots();
    snapshotter =
        std::make_unique<Snapshotter>(files, std::move(*booted.state_directory), std::move(callbacks));
    loop = std::make_unique<LogLoop>(
        files, std::move(booted.wal), snapshots,
        LogLoop::Callbacks{[this](raft::WriteNumber number) { persisted = number; },
                           [this](const raft::SnapshotMeta& meta) { snapshotter->load(meta); },
                           [this](const Status& why) { status = why; }},
        clock);
  }

  void submit(std::vector<raft::Write> writes) {
    for (raft::Write& write : writes) write.number = raft::WriteNumber(++last);
    loop->submit(std::move(writes));
  }

  Bootstrapped booted;
  std::unique_ptr<StateMachine> retired;
  std::unique_ptr<Snapshotter> snapshotter;
  std::unique_ptr<LogLoop> loop;
  raft::WriteNumber persisted;
  uint64_t last = 0;
  Status status;
  size_t opens = 0;  ///< of an engine
  std::function<void()> when_opened = [] {};

 private:
  storage::EngineOpener opener() {
    return [this](const std::string& path) { return ++opens, when_opened(), disk_.open_engine(path); };
  }
  node_sim::Disk& disk_;
  SystemClock clock;
};

TEST(SnapshotInstall, TheLogTakesVotesAndEntriesWhileTheStateIsLoaded) {
  const LeadersState leader;
  node_sim::Disk disk(1, 1 << 30);
  TestMember member(disk, false);
  ASSERT_TRUE(member.status.is_ok()) << member.status;
  member.when_opened = [&] {  // in the middle of loading
    member.submit({hard_state_write(7, 2, kPoint), entries_write(7, kPoint + 1, 3)});
    EXPECT_TRUE(member.loop->run_ready());
    EXPECT_EQ(member.persisted, raft::WriteNumber(member.last));
  };
  member.submit(leader.pieces(1000));
  ASSERT_TRUE(member.loop->run_ready());
  EXPECT_EQ(member.persisted, raft::WriteNumber(member.last))
      << "the leader is told before the state is loaded";
  EXPECT_EQ(member.booted.machine->applied().index, Index());
  member.snapshotter->run_ready();
  EXPECT_EQ(member.booted.machine->applied(), leader.meta);
  EXPECT_EQ(member.persisted, raft::WriteNumber(member.last));
}

TEST(SnapshotInstall, TheStateThatWasReplacedIsRemovedOnceItIsClosed) {
  const LeadersState leader;
  node_sim::Disk disk(1, 1 << 30);
  TestMember member(disk, false);
  member.submit(leader.pieces(1 << 20));
  ASSERT_TRUE(member.loop->run_ready());
  member.snapshotter->run_ready();
  EXPECT_TRUE(*disk.files().exists("data/state/state-0-0"));
  member.snapshotter->retire(std::move(member.retired));
  member.snapshotter->run_ready();
  EXPECT_FALSE(*disk.files().exists("data/state/state-0-0"));
  EXPECT_TRUE(*disk.files().exists("data/state/state-50-1"));
}

TEST(SnapshotInstall, AnOldStateThatIsHalfRemovedDoesNotPreventTheStart) {
  const LeadersState leader;
  node_sim::Disk disk(1, 1 << 30);
  const auto start = [&](Bootstrapped& booted) {
    auto log =
        storage::Wal::open(disk.files(), "data/wal", storage::kTestDirectory, storage::small_segments());
    const auto open_engine = [&](const std::string& path) -> Result<std::shared_ptr<storage::Engine>> {
      if (path.ends_with("state-0-0")) return Status::data_loss("a table is missing");
      return disk.open_engine(path);
    };
    return open_state(disk.files(), "data", std::move(*log), open_engine, booted);
  };
  {
    const TestMember founder(disk, false);
  }
  Bootstrapped refused, booted;
  EXPECT_EQ(start(refused).code(), Code::kDataLoss) << "no snapshot replaces it yet";
  {
    TestMember member(disk);
    member.submit(leader.pieces(1 << 20));
    ASSERT_TRUE(member.loop->run_ready());
  }
  disk.crash(true);
  const Status status = start(booted);
  ASSERT_TRUE(status.is_ok()) << status;
  EXPECT_EQ(booted.machine->applied(), leader.meta);
}

TEST(SnapshotInstall, AnOldStateThatNeedsANewerBinaryIsNotReplaced) {
  const LeadersState leader;
  node_sim::Disk disk(1, 1 << 30);
  {
    TestMember member(disk, false);
    member.submit(leader.pieces(1 << 20));
    ASSERT_TRUE(member.loop->run_ready());
  }
  auto log = storage::Wal::open(disk.files(), "data/wal", storage::kTestDirectory, storage::small_segments());
  const auto open_engine = [&](const std::string& path) -> Result<std::shared_ptr<storage::Engine>> {
    if (path.ends_with("state-0-0")) return Status::failed_precondition("written with a newer RocksDB");
    return disk.open_engine(path);
  };
  Bootstrapped booted;
  EXPECT_EQ(open_state(disk.files(), "data", std::move(*log), open_engine, booted).code(),
            Code::kFailedPrecondition);
  EXPECT_TRUE(*disk.files().exists("data/state/state-0-0"));
}

TEST(SnapshotInstall, PowerCutAtAnyStepLeavesTheOldOrTheNewStateWithALogThatFits) {
  const LeadersState leader;
  size_t old_states = 0, new_states = 0, loaded_at_start = 0;
  bool finished = false;
  for (uint64_t step = 1; !finished; ++step) {
    for (uint64_t seed = 1; seed <= 5; ++seed) {
      node_sim::Disk disk(seed, 1 << 30);
      bool was_told_installed = false, was_told_entries = false;
      {
        TestMember member(disk, false);
        ASSERT_TRUE(member.status.is_ok()) << member.status;
        member.submit({hard_state_write(1, 1, 0), entries_write(1, 1, 4)});
        ASSERT_TRUE(member.loop->run_ready());
        disk.files().halt_at(step);
        member.submit(leader.pieces(3000));
        was_told_installed = member.loop->run_ready();
        if (was_told_installed) {
          member.submit({hard_state_write(7, 2, kPoint), entries_write(7, kPoint + 1, 3)});
          was_told_entries = member.loop->run_ready();
          member.snapshotter->run_ready();
          if (member.retired) member.snapshotter->retire(std::move(member.retired));
          member.snapshotter->run_ready();
        }
        finished = !disk.files().halted();
      }
      disk.crash(true);
      if (!finished) {  // and once more while it starts
        disk.files().halt_at(1 + seed % 5);
        {
          const TestMember member(disk);
        }
        disk.crash(true);
      }
      const TestMember member(disk);
      ASSERT_TRUE(member.status.is_ok()) << member.status << " at step " << step << " with seed " << seed;
      const raft::RestoredState& restored = member.booted.restored;
      EXPECT_EQ(restored.applied, member.booted.machine->applied().index);
      loaded_at_start += member.opens > 1;
      if (restored.snapshot.index == Index(kPoint)) {
        ++new_states;
        EXPECT_EQ(restored.applied, Index(kPoint));
        EXPECT_EQ(member.booted.machine->attributes().size(), kPoint);
      } else {
        ++old_states;
        EXPECT_FALSE(was_told_installed);
        EXPECT_EQ(restored.applied, Index());
        EXPECT_EQ(restored.entries.size(), 4u) << "the log of the old state is untouched";
      }
      if (was_told_entries) {
        EXPECT_EQ(restored.hard_state.term, Term(7));
        EXPECT_EQ(restored.entries.size(), 3u);
      }
    }
  }
  EXPECT_GT(old_states, 10u);
  EXPECT_GT(new_states, 10u);
  EXPECT_GT(loaded_at_start, 10u);
}

}  // namespace
}  // namespace rallypoint::server
