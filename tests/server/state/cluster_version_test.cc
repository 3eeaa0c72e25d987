// What becomes of the state when the cluster's version changes in the middle of the log.
#include "raft/base/cluster_version.h"

#include "rendezvous/rendezvous.pb.h"
#include "server/common/protocol/v3_kinds.h"
#include "server/training/state/training_state.h"
#include "tests/server/state/support.h"

namespace rallypoint::server {
namespace {

const NodeId kMember(1);

/// A log of one node, whose commands fill every part of the state that has texts in it.
class Log {
 public:
  Log() { entries.push_back(entry_at(1, {registration(kMember, 9)})); }

  template <class Request>
  void rally(rendezvous::Kind kind, const Request& request, const std::string& idempotency_key = {}) {
    pb::Command command;
    pb::RallyWrite& write = *command.mutable_rally_write();
    write.set_kind(static_cast<uint32_t>(kind));
    write.set_request(request.SerializeAsString());
    write.set_idempotency_key(idempotency_key);
    add(std::move(command));
  }
  void refused_v3_write(const std::string& idempotency_key) {
    pb::Command command;
    command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kLeaseRevoke));
    command.mutable_v3_write()->set_idempotency_key(idempotency_key);
    command.mutable_v3_write()->set_answered_below(1);
    add(std::move(command));
  }
  void downgrade(etcdserverpb::DowngradeRequest::DowngradeAction action, const std::string& version) {
    etcdserverpb::DowngradeRequest request;
    request.set_action(action);
    request.set_version(version);
    pb::Command command;
    command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kDowngrade));
    command.mutable_v3_write()->set_request(request.SerializeAsString());
    add(std::move(command));
  }
  void raise(ClusterVersion version) {
    entries.push_back({Term(1), Index(entries.size() + 1), raft::EntryKind::kCommand,
                       encode_entry({Instant{time()}, 0}, {}, version)});
  }
  /// A run whose round breaks and forms again.
  void round(const std::string& run) {
    v1::JoinRequest join;
    join.set_run(run);
    join.mutable_node()->set_name("a");
    join.mutable_node()->set_incarnation(7);
    join.mutable_node()->set_local_world_size(1);
    join.mutable_config()->set_min_nodes(1);
    rally(rendezvous::Kind::kJoin, join);
    v1::FailRequest fail;
    fail.set_run(run);
    fail.set_node("a");
    fail.set_round(1);
    fail.set_reason("exit code 1");
    rally(rendezvous::Kind::kFail, fail, "fail " + run);
    join.set_after_round(1);
    rally(rendezvous::Kind::kJoin, join);
  }

  std::vector<raft::Entry> entries;

 private:
  [[nodiscard]] int64_t time() const { return static_cast<int64_t>(entries.size()) * 1'000'000; }
  void add(pb::Command command) {
    command.set_node(kMember.value());
    command.set_incarnation(1);
    command.set_sequence(entries.size());
    entries.push_back(entry_at(entries.size() + 1, {Bytes(command.SerializeAsString())}, time()));
  }
};

TEST(ClusterVersion, AMemberThatWasRestartedAtAnyTimeHasTheSameDigest) {
  Log log;
  log.round("before");
  log.refused_v3_write("session/1");
  log.raise(ClusterVersion::k2);
  log.round("after");
  log.refused_v3_write("session/1");
  log.refused_v3_write("session/2");
  log.refused_v3_write("other/1");
  log.downgrade(etcdserverpb::DowngradeRequest::ENABLE, "1.0");
  log.round("lowered");
  log.refused_v3_write("session/2");
  log.raise(ClusterVersion::k2);
  log.round("last");

  auto reference = open_machine(std::make_shared<storage::MemoryEngine>());
  Effects ignored;
  for (const raft::Entry& entry : log.entries) ASSERT_TRUE(reference->apply(entry, ignored).is_ok());
  for (size_t restart = 0; restart <= log.entries.size(); ++restart) {
    auto engine = std::make_shared<storage::MemoryEngine>();
    auto machine = open_machine(engine);
    for (size_t i = 0; i < log.entries.size(); ++i) {
      if (i == restart) machine = open_machine(engine);
      ASSERT_TRUE(machine->apply(log.entries[i], ignored).is_ok());
      ASSERT_TRUE(machine->write_batch().is_ok());
    }
    EXPECT_EQ(machine->running_digest(), reference->running_digest())
        << "restarted after " << restart << " entries";
    EXPECT_EQ(open_machine(engine)->running_digest(), reference->running_digest());
  }
}

TEST(ClusterVersion, IsLoweredByTheEntryAfterTheOneThatAsksForIt) {
  Log log;
  log.round("before");
  log.raise(ClusterVersion::k2);
  log.round("between");
  log.downgrade(etcdserverpb::DowngradeRequest::ENABLE, "1.0");
  auto engine = std::make_shared<storage::MemoryEngine>();
  auto machine = open_machine(engine);
  Effects effects;
  for (const raft::Entry& entry : log.entries) ASSERT_TRUE(machine->apply(entry, effects).is_ok());
  EXPECT_EQ(machine->cluster_version(), ClusterVersion::k2);
  ASSERT_TRUE(machine->downgrade());
  EXPECT_EQ(machine->downgrade()->at, machine->applied().index);
  ASSERT_TRUE(machine->apply(entry_at(log.entries.size() + 1, {}), effects).is_ok());
  EXPECT_EQ(machine->cluster_version(), ClusterVersion::k1);
  ASSERT_TRUE(machine->write_batch().is_ok());

  StateSettings old_release;
  old_release.newest = ClusterVersion::k1;
  auto old_member = StateMachine::open(engine, {}, old_release);
  ASSERT_TRUE(old_member.is_ok()) << old_member.status();
  EXPECT_EQ((*old_member)->running_digest(), machine->running_digest());
}

TEST(ClusterVersion, ADowngradeEndsWithTheFirstOldMemberOrByCancel) {
  Log log;
  log.raise(ClusterVersion::k2);
  log.downgrade(etcdserverpb::DowngradeRequest::CANCEL, "");
  log.downgrade(etcdserverpb::DowngradeRequest::ENABLE, "2.0");
  auto machine = open_machine(std::make_shared<storage::MemoryEngine>());
  Effects effects;
  for (const raft::Entry& entry : log.entries) ASSERT_TRUE(machine->apply(entry, effects).is_ok());
  EXPECT_FALSE(machine->downgrade());
  ASSERT_EQ(effects.answers.size(), 2u);
  for (const Effects::Answer& answer : effects.answers)
    EXPECT_FALSE(std::get<mvcc::Outcome>(answer.outcome).status.is_ok());

  size_t applied = log.entries.size();
  const auto apply_rest = [&] {
    for (; applied < log.entries.size(); ++applied)
      ASSERT_TRUE(machine->apply(log.entries[applied], effects).is_ok());
  };
  log.downgrade(etcdserverpb::DowngradeRequest::ENABLE, "1.0");
  log.round("r");
  apply_rest();
  EXPECT_TRUE(machine->downgrade()) << "nobody raises the version meanwhile";
  log.downgrade(etcdserverpb::DowngradeRequest::CANCEL, "");
  apply_rest();
  EXPECT_FALSE(machine->downgrade());

  log.raise(ClusterVersion::k2);
  log.downgrade(etcdserverpb::DowngradeRequest::ENABLE, "1.0");
  log.round("s");
  log.entries.push_back(entry_at(log.entries.size() + 1, {registration(NodeId(2), 5)}));  // of release 0.1.0
  apply_rest();
  EXPECT_FALSE(machine->downgrade());
  EXPECT_EQ(machine->cluster_version(), ClusterVersion::k1);
}

TEST(ClusterVersion, ARunGoesOnWhenItIsRaised) {
  Log log;
  log.round("r");
  log.raise(ClusterVersion::k2);
  auto machine = open_machine(std::make_shared<storage::MemoryEngine>());
  Effects effects;
  for (const raft::Entry& entry : log.entries) ASSERT_TRUE(machine->apply(entry, effects).is_ok());
  const rendezvous::Run* run = rally_of(*machine).runs().find("r");
  ASSERT_NE(run, nullptr);
  EXPECT_EQ(run->row().state(), v1::RUNNING);
  EXPECT_EQ(run->row().last_round(), 2u);
}

}  // namespace
}  // namespace rallypoint::server
