#include "rendezvous/lighthouse/lighthouse.h"

#include <gtest/gtest.h>

#include "rendezvous/lighthouse/lighthouse_book.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::rendezvous {
namespace {

class QuorumRules : public testing::Test {
 protected:
  QuorumRules() { settings.set_min_replicas(1); }

  Status ask(const std::string& id, bool is_shrink_only = false, size_t address_bytes = 0) {
    v1::TorchftMember member;
    member.set_replica_id(id);
    member.set_shrink_only(is_shrink_only);
    member.set_address(std::string(address_bytes, 'x'));
    v1::QuorumRequest request;
    *request.mutable_settings() = settings;
    request.set_member(member.SerializeAsString());
    request.set_call(++call);
    return lighthouse.ask(request, now).status();
  }
  /// Each letter is a replica.
  void ask_all(std::string_view ids) {
    for (const char id : ids) ASSERT_TRUE(ask(std::string(1, id)).is_ok());
  }
  void beat(std::string_view ids) {
    for (const char id : ids)
      ASSERT_TRUE(lighthouse.heartbeat(std::string(1, id), QuorumSettings::of(settings), now).is_ok());
  }
  void pass(int seconds, std::string_view living) {
    for (int i = 0; i < seconds; ++i) {
      now = now + Duration::seconds(1);
      beat(living);
    }
  }
  std::string form() {
    const auto quorum = lighthouse.form(now);
    std::string ids = quorum ? "" : "none";
    for (size_t i = 0; quorum && i < quorum->replica_ids.size(); ++i) ids += quorum->replica_ids[i];
    return ids;
  }

  Lighthouse lighthouse;
  v1::LighthouseSettings settings;
  Instant now{1'000'000};
  uint64_t call = 100;
};

TEST_F(QuorumRules, TheLargestMinReplicasOfTheCandidatesHolds) {
  settings.set_min_replicas(3);
  ask_all("c");
  settings.set_min_replicas(1);
  ask_all("a");
  EXPECT_EQ(form(), "none");
  EXPECT_EQ(lighthouse.waits_for(now), "more replica groups: min_replicas is 3, and 2 have asked");
  ask_all("b");
  EXPECT_EQ(form(), "abc");
  EXPECT_EQ(form(), "none");
}

TEST_F(QuorumRules, HalfOfTheLivingNeverFormOne) {
  beat("abcd");
  ask_all("ab");
  pass(100, "abcd");
  EXPECT_EQ(form(), "none");
  ask_all("c");
  EXPECT_EQ(form(), "abc");
}

TEST_F(QuorumRules, AMajorityWaitsForTheJoinTimeoutOfItsOldestRequest) {
  beat("abc");
  ask_all("a");
  pass(30, "abc");
  ask_all("b");
  pass(29, "abc");
  EXPECT_EQ(form(), "none");
  EXPECT_EQ(lighthouse.waits_for(now), "c, for at most 1 s more");
  pass(1, "abc");
  EXPECT_EQ(form(), "ab");
}

TEST_F(QuorumRules, TheLastQuorumWaitsForNoNewcomer) {
  ask_all("ab");
  ASSERT_EQ(form(), "ab");
  beat("cdef");
  ask_all("abc");
  EXPECT_EQ(form(), "abc");
}

TEST_F(QuorumRules, AReplicaIsDeadAfterItsHeartbeatTimeoutEvenIfItHasAsked) {
  ask_all("abc");
  ASSERT_EQ(form(), "abc");
  ask_all("ac");
  pass(4, "a");
  EXPECT_EQ(form(), "none");
  pass(1, "a");
  EXPECT_EQ(form(), "a");
  beat("c");
  ask_all("a");
  EXPECT_EQ(form(), "ac") << "c's call is still open";
}

TEST_F(QuorumRules, ShrinkOnlyLeavesNewcomersOutAndOnlyOpenCallsWaitOn) {
  ask_all("a");
  ASSERT_EQ(form(), "a");
  ask_all("bc");
  lighthouse.cancel("c");
  ASSERT_TRUE(ask("a", /*is_shrink_only=*/true).is_ok());
  EXPECT_EQ(form(), "a");
  ask_all("a");
  EXPECT_EQ(form(), "ab");
}

TEST_F(QuorumRules, ACancelledCallStaysACandidate) {
  beat("ab");
  ask_all("a");
  lighthouse.cancel("a");
  ask_all("b");
  EXPECT_EQ(form(), "ab");
}

TEST_F(QuorumRules, NoQuorumIsEmpty) {
  lighthouse.resume({"a"}, now);
  ASSERT_TRUE(ask("b", /*is_shrink_only=*/true).is_ok());
  EXPECT_EQ(form(), "none");
  EXPECT_EQ(lighthouse.waits_for(now),
            "a replica group of the last quorum, because a request says shrink_only");
}

TEST_F(QuorumRules, ALateCopyOfAnOldCallIsNoRequest) {
  ask_all("aa");
  ASSERT_EQ(form(), "a");
  call -= 2;
  EXPECT_EQ(ask("a").code(), Code::kAborted);
  EXPECT_EQ(form(), "none");
}

TEST_F(QuorumRules, DeadReplicasMakeRoomAtTheLimit) {
  const QuorumSettings defaults;
  for (size_t i = 0; i < LighthouseLimits::kReplicasMax; ++i)
    ASSERT_TRUE(lighthouse.heartbeat(std::to_string(i), defaults, now).is_ok());
  EXPECT_EQ(ask("a").code(), Code::kResourceExhausted);
  now = now + defaults.heartbeat_timeout;
  EXPECT_TRUE(ask("a").is_ok());
  EXPECT_EQ(form(), "a");
}

TEST_F(QuorumRules, TheBytesOfAQuorumHaveALimit) {
  for (int i = 0; i < 17; ++i) ASSERT_TRUE(ask(std::to_string(i), false, 60'000).is_ok());
  EXPECT_EQ(ask("a", false, 60'000).code(), Code::kResourceExhausted);
  EXPECT_TRUE(ask("0", false, 60'000).is_ok()) << "it replaces a request";
}

class QuorumIds : public testing::Test {
 protected:
  QuorumIds() { reload(ClusterVersion::k5); }

  int64_t record(const std::string& job, int64_t seen = 0, size_t replicas = 1) {
    v1::QuorumRecord command;
    command.set_job(job);
    command.set_quorum_id(seen);
    for (size_t i = 0; i < replicas; ++i) command.add_replica_ids(std::string(256, 'r'));
    command.set_term(2);
    command.set_serial(++serial);
    moment.now.us += 1;
    Touched touched;
    book.apply(Kind::kQuorumRecord, command.SerializeAsString(), moment, touched);
    return book.find(job) != nullptr ? book.find(job)->quorum_id() : 0;
  }
  void reload(ClusterVersion version) {
    storage::WriteBatch batch;
    book.collect_changes(batch);
    ASSERT_TRUE(engine.write(batch).is_ok());
    book.set_version(version);
    ASSERT_TRUE(book.load(engine).is_ok());
  }

  storage::MemoryEngine engine;
  LighthouseBook book;
  Moment moment{Instant{1}, 1'700'000'000'000'000, 2, ClusterVersion::k5};
  uint64_t serial = 0;
};

TEST_F(QuorumIds, ARecordCountsOnceAndOnlyInItsTerm) {
  EXPECT_EQ(record("a"), 1);
  --serial;
  EXPECT_EQ(record("a"), 1);
  EXPECT_EQ(record("a"), 2);
  moment.term = 3;
  EXPECT_EQ(record("a"), 2);
}

TEST_F(QuorumIds, AForgottenLighthouseGoesOnAboveItsLastId) {
  EXPECT_EQ(record("old", 41), 42);
  for (int i = 0; i < 60; ++i) record(std::to_string(i), 0, LighthouseLimits::kReplicasMax);
  EXPECT_LE(book.bytes(), LighthouseBook::kBytesMax);
  EXPECT_EQ(book.find("old"), nullptr);
  const uint64_t digest = book.digest();
  reload(ClusterVersion::k5);
  EXPECT_EQ(book.digest(), digest);
  EXPECT_GT(record("old"), 42);
}

TEST_F(QuorumIds, ARestoreEndsTheIdsOfAllLighthouses) {
  const std::vector<std::string> replicas = {std::string(256, 'r')};
  record("a");
  record("b");
  EXPECT_EQ(book.unchanged_id("b", replicas), 1);
  storage::WriteBatch batch;
  batch.put(std::string(LighthouseBook::kRestoredRow), "");
  ASSERT_TRUE(engine.write(batch).is_ok());
  reload(ClusterVersion::k5);
  EXPECT_EQ(book.unchanged_id("b", replicas), 0);
  serial = 0;
  EXPECT_EQ(record("a"), moment.wall_us + 1);
  reload(ClusterVersion::k5);
  EXPECT_EQ(book.unchanged_id("b", replicas), 0);
  EXPECT_EQ(record("b"), moment.wall_us + 1);
  EXPECT_EQ(record("newer than the backup"), moment.wall_us + 1);
  EXPECT_EQ(book.unchanged_id("a", replicas), moment.wall_us + 1);
}

TEST_F(QuorumIds, ACallerCannotUseUpTheIds) {
  EXPECT_LT(record("a", INT64_MAX), 2 * moment.wall_us);
}

TEST_F(QuorumIds, ADowngradeDeletesAllRows) {
  record("a");
  reload(ClusterVersion::k4);
  EXPECT_EQ(book.digest(), 0U);
  EXPECT_EQ(record("a"), 0);
  reload(ClusterVersion::k5);
  EXPECT_EQ(book.find("a"), nullptr);
}

}  // namespace
}  // namespace rallypoint::rendezvous
