// The estimates are compared with the rows that the state machine really writes.
#include "server/state/write_cost.h"

#include "rendezvous/methods.h"
#include "rendezvous/store/store_keys.h"
#include "tests/server/state/support.h"

namespace rallypoint::server {
namespace {

class WriteCostTest : public testing::Test {
 protected:
  static constexpr int64_t kLargeLease = 7, kEmptyLease = 8, kLongLease = 9;

  void start(ClusterVersion version = kNewestClusterVersion) {
    apply({registration(NodeId(1), 5)}, version);
    for (const int64_t id : {kLargeLease, kEmptyLease, kLongLease}) {
      etcdserverpb::LeaseGrantRequest grant;
      grant.set_id(id);
      grant.set_ttl(id == kLongLease ? 1000 : 10);
      apply({v3_command(V3WriteKind::kLeaseGrant, grant)});
    }
    for (int number = 0; number < 1024; ++number) {
      etcdserverpb::PutRequest put;
      put.set_key("old/" + std::to_string(number) + std::string(300, 'n'));
      put.set_lease(kLargeLease);
      apply({v3_command(V3WriteKind::kPut, put)});
    }
  }
  Bytes numbered(pb::Command command) {
    command.set_node(1);
    command.set_incarnation(1);
    command.set_sequence(++sequence_);
    return Bytes(command.SerializeAsString());
  }
  Bytes v3_command(V3WriteKind kind, const google::protobuf::MessageLite& request) {
    pb::Command command;
    command.mutable_v3_write()->set_kind(static_cast<uint32_t>(kind));
    command.mutable_v3_write()->set_request(request.SerializeAsString());
    return numbered(std::move(command));
  }
  void apply(const std::vector<Bytes>& commands, ClusterVersion raise_to = ClusterVersion::k1) {
    Effects effects;
    const raft::Entry entry{Term(1), machine_->applied().index + 1, raft::EntryKind::kCommand,
                            encode_entry({now_}, commands, raise_to)};
    ASSERT_EQ(machine_->apply(entry, effects), Status::ok());
  }
  uint64_t engine_bytes() {
    EXPECT_EQ(machine_->write_batch(), Status::ok());
    while (machine_->compact_slice(1024).value()) continue;
    uint64_t bytes = 0;
    for (const auto& [key, value] : engine_->rows()) bytes += key.size() + value.size();
    return bytes;
  }
  /// Without commands, the entry ends what is overdue.
  void expect_estimated(const std::vector<Bytes>& commands, uint64_t factor_max = 2) {
    const WriteCosts costs(*machine_, UINT64_MAX);
    const WriteCost cost = commands.empty() ? costs.of_expiry(now_) : costs.of_command(commands[0].view());
    const uint64_t before = engine_bytes();
    apply(commands);
    EXPECT_GE(cost.bytes, engine_bytes() - before);
    EXPECT_LT(cost.bytes, factor_max * (engine_bytes() - before));
  }
  static etcdserverpb::DeleteRangeRequest delete_prefix() {
    etcdserverpb::DeleteRangeRequest range;
    range.set_key("old/");
    range.set_range_end("old0");
    return range;
  }
  /// Returns the leases that are left.
  std::vector<int64_t> expire_out_of_turn() {
    now_ = now_ + Duration::seconds(20);
    pb::Command command;
    for (const int64_t id : {kEmptyLease, kLongLease}) command.mutable_lease_expiry()->add_ids(id);
    apply({numbered(command)});
    return machine_->v3().lessor().leases();
  }

  std::shared_ptr<storage::MemoryEngine> engine_ = std::make_shared<storage::MemoryEngine>();
  std::unique_ptr<StateMachine> machine_ = open_machine(engine_);
  uint64_t sequence_ = 0;
  Instant now_{1};
};

TEST_F(WriteCostTest, ADeleteCostsTheNamesOfItsKeys) {
  start();
  expect_estimated({v3_command(V3WriteKind::kDeleteRange, delete_prefix())});
}

TEST_F(WriteCostTest, TheAppendsOfAnEntryCostThePresentValueOnceUntilStoresAreIncremental) {
  start(ClusterVersion::k6);
  const auto append = [&](const std::string& key, size_t bytes) {
    v1::StoreRequest request;
    request.set_run("job");
    request.set_operation(v1::STORE_APPEND);
    request.add_keys(key);
    request.add_values(std::string(bytes, 'v'));
    pb::Command command;
    command.mutable_rally_write()->set_kind(static_cast<uint32_t>(rendezvous::Kind::kStoreCall));
    command.mutable_rally_write()->set_request(request.SerializeAsString());
    return numbered(std::move(command));
  };
  constexpr size_t kValueBytes = 1 << 20;
  apply({append("a", kValueBytes), append("b", kValueBytes)});
  PaidRows paid;
  WriteCost total;
  for (int i = 0; i < 1000; ++i) {
    const WriteCost cost =
        WriteCosts(*machine_, UINT64_MAX).of_command(append(i % 2 == 0 ? "a" : "b", 8).view(), paid);
    paid.insert(cost.rewritten_rows);
    total += cost;
  }
  EXPECT_GT(total.bytes, 2 * kValueBytes);
  EXPECT_LT(total.bytes, 3 * kValueBytes);
  apply({}, since::kIncrementalStores);
  EXPECT_LT(WriteCosts(*machine_, UINT64_MAX).of_command(append("a", 8).view()).bytes,
            2 * rendezvous::StoreKeys::kBlockBytes);
}

TEST_F(WriteCostTest, NestedAndOverlappingDeletesCountAFewTimesAtMost) {
  start();
  etcdserverpb::TxnRequest txn;
  for (int i = 0; i < 100; ++i)
    *txn.add_success()->mutable_request_txn()->add_success()->mutable_request_delete_range() =
        delete_prefix();
  expect_estimated({v3_command(V3WriteKind::kTxn, txn)}, 5);
}

TEST_F(WriteCostTest, ARevokeCostsTheKeysOfItsLease) {
  start();
  etcdserverpb::LeaseRevokeRequest revoke;
  revoke.set_id(kLargeLease);
  expect_estimated({v3_command(V3WriteKind::kLeaseRevoke, revoke)});
}

TEST_F(WriteCostTest, AnEntryWithoutCommandsCostsTheOverdueLeases) {
  start();
  EXPECT_EQ(WriteCosts(*machine_, UINT64_MAX).of_expiry(now_).bytes, 0U);
  now_ = now_ + Duration::seconds(20);
  expect_estimated({});
}

TEST_F(WriteCostTest, APutThatKeepsItsValueCostsThatValue) {
  start();
  etcdserverpb::PutRequest put;
  put.set_key("large");
  put.set_value(std::string(50'000, 'v'));
  apply({v3_command(V3WriteKind::kPut, put)});
  put.clear_value();
  put.set_ignore_value(true);
  expect_estimated({v3_command(V3WriteKind::kPut, put)});
}

TEST_F(WriteCostTest, AV2ValueOfTheSameSizeCostsItsEvent) {
  start();
  const v2::WriteRequest put = put_request("/large", std::string(50'000, 'v'));
  apply({write_command(NodeId(1), 1, ++sequence_, put)});
  expect_estimated({write_command(NodeId(1), 1, ++sequence_, put)}, 3);
}

TEST_F(WriteCostTest, ARefusalKeepsALaterCopyOfItsWriteFromBeingApplied) {
  start();
  pb::Command refusal;
  refusal.set_refused_write(pb::Command::kV2Write);
  apply({numbered(refusal)});
  apply({write_command(NodeId(1), 1, sequence_, put_request("/key", "value"))});
  EXPECT_EQ(value_of(*machine_, "/key"), "e100");
}

TEST_F(WriteCostTest, TheAlarmShortensTheV2HistoryFromVersion7On) {
  start(ClusterVersion::k6);
  for (int i = 0; i < 4; ++i)
    apply({write_command(NodeId(1), 1, ++sequence_, put_request("/large", std::string(1'000'000, 'v')))});
  etcdserverpb::AlarmRequest alarm;
  alarm.set_action(etcdserverpb::AlarmRequest::ACTIVATE);
  alarm.set_alarm(etcdserverpb::NOSPACE);
  apply({v3_command(V3WriteKind::kAlarm, alarm)});
  EXPECT_EQ(machine_->tree().history().events().size(), 4U);
  apply({}, ClusterVersion::k7);
  EXPECT_EQ(machine_->tree().history().events().size(), 2U);
  engine_bytes();
  EXPECT_EQ(open_machine(engine_)->digest(), machine_->digest());
}

TEST_F(WriteCostTest, OnlyNamedAndOverdueLeasesEndOutOfTurn) {
  start();
  EXPECT_EQ(expire_out_of_turn(), (std::vector{kLargeLease, kLongLease}));
}

TEST_F(WriteCostTest, NoLeaseEndsOutOfTurnAtVersion6) {
  start(ClusterVersion::k6);
  EXPECT_EQ(expire_out_of_turn(), (std::vector{kLargeLease, kEmptyLease, kLongLease}));
}

}  // namespace
}  // namespace rallypoint::server
