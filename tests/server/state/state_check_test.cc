// A state whose engine loses or changes rows without an error.
#include "server/state/state_check.h"

#include <gmock/gmock.h>

#include "raft/base/damaged_data.h"
#include "raft/base/random.h"
#include "server/common/protocol/v3_kinds.h"
#include "server/state/rows.h"
#include "storage/mvcc/row.h"
#include "tests/server/state/support.h"

namespace rallypoint::server {
namespace {

class StateCheck : public testing::Test {
 protected:
  using Rows = storage::MemoryEngine::Rows;

  StateCheck() { apply(registration(NodeId(1), 9)); }

  void apply(const Bytes& command) {
    Effects effects;
    ASSERT_TRUE(machine_->apply(entry_at(machine_->applied().index.value() + 1, {command}), effects).is_ok());
    ASSERT_TRUE(machine_->write_batch().is_ok());
  }
  void write(V3WriteKind kind, const google::protobuf::MessageLite& request) {
    pb::Command command;
    command.set_node(1);
    command.set_incarnation(1);
    command.set_sequence(machine_->applied().index.value());
    command.mutable_v3_write()->set_kind(static_cast<uint32_t>(kind));
    command.mutable_v3_write()->set_request(request.SerializeAsString());
    apply(Bytes(command.SerializeAsString()));
  }
  /// A put, a delete of several keys, a compaction, or the removal of some compacted rows.
  void random_step() {
    const std::string key = "key" + std::to_string(random_.between(0, 9));
    if (random_.chance(2, 3)) {
      etcdserverpb::PutRequest put;
      put.set_key(key);
      put.set_value("value");
      write(V3WriteKind::kPut, put);
    } else if (random_.chance(1, 3)) {
      etcdserverpb::DeleteRangeRequest erase;
      erase.set_key(key);
      erase.set_range_end("z");
      write(V3WriteKind::kDeleteRange, erase);
    } else if (random_.chance(1, 3)) {
      etcdserverpb::CompactionRequest compaction;
      compaction.set_revision(machine_->v3().keyspace().revision());
      write(V3WriteKind::kCompact, compaction);
    } else {
      ASSERT_TRUE(machine_->compact_slice(5).is_ok());
    }
  }

  /// What a start says about these rows. A dump must say the same.
  static Status verdict(const Rows& rows) {
    const auto engine = std::make_shared<storage::MemoryEngine>(0, rows);
    Status opened = StateMachine::open(engine, {}).status();
    EXPECT_EQ(checked_view(*engine)->scan("", "", [](auto, auto) { return true; }), opened);
    return opened;
  }

  Random random_{7};
  std::shared_ptr<storage::MemoryEngine> engine_ = std::make_shared<storage::MemoryEngine>();
  std::unique_ptr<StateMachine> machine_ = open_machine(engine_);
};

TEST_F(StateCheck, AnIntactStatePassesAfterEveryStep) {
  for (int step = 0; step < 300; ++step) {
    random_step();
    ASSERT_EQ(verdict(engine_->rows()), Status::ok()) << "step " << step;
    if (random_.chance(1, 20)) machine_ = open_machine(engine_);
  }
  EXPECT_GT(machine_->v3().keyspace().compacted(), 100);
}

TEST_F(StateCheck, EveryMissingOrChangedRowOfTheKeyspaceIsFound) {
  for (int step = 0; step < 40; ++step) random_step();
  size_t tried = 0;
  for (const auto& [key, value] : engine_->rows()) {
    if (!mvcc::parse_row_key(key)) continue;
    Rows rows = engine_->rows();
    rows[key][rows[key].find("key")] = 'K';
    EXPECT_THAT(verdict(rows).message(), testing::HasSubstr("differ from those that were written"));
    rows.erase(key);
    const Status missing = verdict(rows);
    EXPECT_EQ(missing.code(), Code::kDataLoss);
    EXPECT_THAT(missing.message(), testing::EndsWith(kDamagedDataAdvice));
    ++tried;
  }
  EXPECT_GT(tried, 10U);
}

TEST_F(StateCheck, AStateOfAnOlderReleaseHasItsFilesVerifiedAndGetsATally) {
  for (int step = 0; step < 40; ++step) random_step();
  const uint64_t digest = machine_->running_digest();
  Rows rows = engine_->rows();
  pb::StateMeta meta;
  ASSERT_TRUE(meta.ParseFromString(rows.at(std::string(rows::kMeta))));
  meta.clear_keyspace();
  rows[std::string(rows::kMeta)] = meta.SerializeAsString();
  EXPECT_EQ(verdict(rows), Status::ok());

  engine_ = std::make_shared<storage::MemoryEngine>(0, rows);
  engine_->damage_files(Status::data_loss("a checksum is wrong"));
  EXPECT_EQ(StateMachine::open(engine_, {}).status().code(), Code::kDataLoss);
  engine_->damage_files(Status::ok());
  machine_ = open_machine(engine_);
  EXPECT_EQ(machine_->running_digest(), digest);

  apply(registration(NodeId(2), 9));
  rows = engine_->rows();
  EXPECT_EQ(verdict(rows), Status::ok());
  rows.erase(rows.lower_bound("k"));
  EXPECT_EQ(verdict(rows).code(), Code::kDataLoss);
}

}  // namespace
}  // namespace rallypoint::server
