// What followers are given of a dump, on a disk that lies.
#include "server/common/threads/snapshotter.h"

#include <gtest/gtest.h>

#include "server/node/requests/snapshot_streams.h"
#include "tests/support/memory_engine.h"
#include "storage/fs/memory_file_system.h"

namespace rallypoint::server {
namespace {

class SnapshotterTest : public testing::Test {
 protected:
  SnapshotterTest() {
    storage::WriteBatch batch;
    for (int i = 0; i < 1000; ++i) batch.put("key" + std::to_string(i), std::string(100, 'v'));
    EXPECT_TRUE(engine->write(batch).is_ok());
  }
  void make(uint64_t index) {
    snapshotter.make(engine, {Term(1), Index(index), {}});
    snapshotter.run_ready();
  }
  void pass(Duration time, bool is_disk_short = false) {
    clock.now = clock.now + time;
    snapshotter.free_space(is_disk_short, clock, Duration::seconds(30));
    snapshotter.run_ready();
  }
  raft::SnapshotBytes read(uint64_t to, uint64_t index, uint64_t offset) {
    snapshotter.read({NodeId(to), Index(index), offset, 1000});
    snapshotter.run_ready();
    return std::exchange(bytes, {}).value();
  }

  std::shared_ptr<storage::MemoryEngine> engine = std::make_shared<storage::MemoryEngine>();
  struct : Clock {
    Instant monotonic() const override { return now; }
    int64_t wall_unix_ns() const override { return 0; }
    uint64_t machine() const override { return 0; }
    Instant now;
  } clock;
  storage::MemoryFileSystem files;
  std::optional<raft::SnapshotBytes> bytes;
  std::vector<raft::SnapshotReady> ready;
  std::vector<Status> failures;
  std::vector<SnapshotPart> parts;
  Snapshotter snapshotter{files, std::move(storage::StateDirectory::open(files, "state")).value(),
                          {[this](raft::SnapshotReady made) { ready.push_back(std::move(made)); }, [this](raft::SnapshotBytes piece) { bytes = std::move(piece); },
                           [this](SnapshotPart part) { parts.push_back(std::move(part)); }, [this](const Status& status) { failures.push_back(status); },
                           nullptr, nullptr}};
};

/// Else it would end the follower that gets it, and again after each restart.
TEST_F(SnapshotterTest, ADumpThatHasRottedIsGivenToNobody) {
  make(5);
  EXPECT_FALSE(read(2, 5, 0).failed);
  const std::string path = storage::snapshot_path("state/snapshot", Index(5), Term(1));
  std::string rotten = files.contents(path);
  rotten[rotten.size() / 2] ^= 1;
  files.set_contents(path, rotten);
  EXPECT_TRUE(read(2, 5, 0).failed);
  make(6);
  EXPECT_FALSE(read(2, 6, 0).failed);
  EXPECT_TRUE(failures.empty());
}

TEST_F(SnapshotterTest, NobodyGetsPiecesOfTwoDumps) {
  make(5);
  EXPECT_FALSE(read(2, 5, 0).failed);
  make(5);  // again, for another follower: compaction may have deleted rows meanwhile
  EXPECT_FALSE(read(3, 5, 0).failed);
  EXPECT_FALSE(read(3, 5, 1000).failed);
  EXPECT_TRUE(read(2, 5, 1000).failed);
  EXPECT_FALSE(read(2, 5, 0).failed);
  EXPECT_FALSE(read(2, 5, 1000).failed);
}

TEST_F(SnapshotterTest, ASnapshotExpiresUnlessAFollowerGetsFurther) {
  make(5);
  for (uint64_t offset = 0; offset < 5000; offset += 1000) {
    EXPECT_FALSE(read(2, 5, offset).failed);
    pass(Duration::seconds(20));
  }
  for (int tries = 0; tries < 2; ++tries) {
    EXPECT_FALSE(read(2, 5, 0).failed);
    pass(Duration::seconds(20));
  }
  EXPECT_TRUE(read(2, 5, 0).failed);
  EXPECT_TRUE(files.list("state/snapshot").value().empty());
}

class SnapshotClientsTest : public SnapshotterTest, public ReplySink {
 protected:
  void deliver(std::vector<Reply>&& batch) override {
    for (const Reply& reply : batch) {
      etcdserverpb::SnapshotResponse response;
      if (const auto* status = std::get_if<Status>(&reply.body)) errors[reply.token] = status->code();
      else if (response.ParseFromString(std::get<Bytes>(reply.body).to_string())) saved[reply.token] += response.blob();
    }
  }
  void post_jobs() {
    for (const SnapshotJob& job : streams.take_jobs(at.applied)) snapshotter.serve(job, engine, {at.term, at.applied, {}});
  }
  void run() {
    for (post_jobs(); snapshotter.has_work(); post_jobs()) {
      snapshotter.run_ready();
      for (SnapshotPart& part : std::exchange(parts, {})) streams.send(std::move(part), {}, now, at);
    }
    replies.flush();
  }
  size_t dumps() { return files.list("state/snapshot").value().size(); }

  Replies replies;
  SnapshotStreams streams{replies};
  RaftPosition at{Index(5), Term(1)};
  Instant now{1};
  std::map<uint64_t, std::string> saved;
  std::map<uint64_t, Code> errors;
};

TEST_F(SnapshotClientsTest, DumpsGiveWayWhenTheDiskIsShort) {
  make(5);
  streams.add({this, 1}, at), run();
  for (const size_t left : {1, 0}) {
    files.set_capacity(files.used_bytes());
    pass({}, /*is_disk_short=*/true);
    EXPECT_EQ(dumps(), left);
  }
  streams.resume({this, 1}), run();
  EXPECT_EQ(errors[1], Code::kResourceExhausted);
}

TEST_F(SnapshotClientsTest, ABackupDoesNotCostAFollowerItsSnapshot) {
  make(5);
  streams.add({this, 1}, at), run();
  files.set_capacity(files.used_bytes() * 155 / 100);
  const auto budget = storage::DiskBudget::of(files, "state");
  ASSERT_TRUE(budget.is_short() && !budget.is_full());
  pass({}, /*is_disk_short=*/true);
  EXPECT_EQ(dumps(), 2u);
}

TEST_F(SnapshotClientsTest, ClientsShareOneDumpUntilTheLastHasFinished) {
  for (uint64_t token = 1; token <= 10; ++token) streams.add({this, token}, at), run();
  for (uint64_t token = 1; token <= 10; ++token) {
    EXPECT_EQ(dumps(), 1u);
    streams.resume({this, token});
    run();
    EXPECT_TRUE(saved[token].size() > 100'000 && saved[token] == saved[1]);
  }
  EXPECT_EQ(dumps(), 0u);
}

TEST_F(SnapshotClientsTest, AClientNeverGetsAStateFromBeforeItsCallAndSlowClientsMakeRoom) {
  for (uint64_t token = 1; token <= 4; ++token) ++at.applied, streams.add({this, token}, at), run();
  EXPECT_EQ(dumps(), 2u);
  EXPECT_EQ(saved.size(), 2u);
  for (int i = 0; i < 3; ++i) streams.expire(now = now + SnapshotStreams::kLagMax, at), run();
  EXPECT_EQ(errors, (std::map<uint64_t, Code>{{1, Code::kResourceExhausted}})) << "nobody waits for the second";
  EXPECT_EQ(dumps(), 2u);
  EXPECT_TRUE(saved.at(1) != saved.at(2) && saved.at(2) != saved.at(3) && saved.at(3) == saved.at(4));
}

TEST_F(SnapshotClientsTest, ADumpIsAbandonedWhenItsClientsHaveGone) {
  streams.add({this, 1}, at);
  post_jobs();
  streams.cancel({this, 1});
  post_jobs();
  snapshotter.run_ready();
  EXPECT_EQ(parts.at(0).status.code(), Code::kCancelled);
  EXPECT_EQ(dumps(), 0u);

  streams.add({this, 2}, at);
  streams.expire(now, at), run();
  EXPECT_EQ(dumps(), 0u) << "the next client has to stay for a while";
  streams.expire(now + SnapshotStreams::kWaitAfterAbandoned, at), run();
  EXPECT_EQ(dumps(), 1u);
}

TEST_F(SnapshotClientsTest, DumpsAreAbandonedWhenTheMemberStops) {
  streams.add({this, 1}, at);
  post_jobs();
  snapshotter.stop();
  make(5);
  EXPECT_EQ(parts.at(0).status.code(), Code::kCancelled);
  EXPECT_TRUE(ready.empty());
}

TEST_F(SnapshotClientsTest, ClientsThatReadNothingDoNotKeepOthersOutForEver) {
  for (uint64_t token = 1; token <= SnapshotStreams::kClientsMax + 1; ++token) streams.add({this, token}, at);
  run();
  EXPECT_EQ(errors.size(), 1u);
  streams.expire(now + SnapshotStreams::kLagMax, at);
  streams.add({this, 100}, at);
  run();
  EXPECT_TRUE(saved.contains(100));
}

}  // namespace
}  // namespace rallypoint::server
