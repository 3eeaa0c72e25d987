// When a member defragments and checks its data, and what it answers meanwhile.
#include "server/node/maintenance.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "server/lifecycle/member/engine_worker.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

class MaintenanceTest : public testing::Test {
 protected:
  MaintenanceTest() {
    node_.adjust_environment = [this](MemberEnvironment& environment) {
      environment.executor.check_state = [this](const auto&, bool) { ++checks_; };
      environment.executor.defragment = [this](const auto&) {
        EXPECT_FALSE(node_.loop->machine().v3().keyspace().has_rows_to_delete());
        ++defragmentations_;
      };
      environment.reports.failed = [this](const Status& status) { stopped_by_ = status; };
    };
    node_.restart();
    EXPECT_TRUE(cluster_.settle());
  }

  void run() { cluster_.run(Duration::millis(300)); }
  void skip(Duration time) {
    cluster_.clock.now = cluster_.clock.now + time;
    run();
  }
  void tell(NodeEvent event) {
    node_.post(std::move(event));
    run();
  }
  uint64_t defragment(Duration timeout = {}) {
    const uint64_t call = node_.ask(V3Defragment{{}, timeout});
    run();
    return call;
  }
  void write(V3WriteKind kind, const google::protobuf::MessageLite& request) {
    const uint64_t call = node_.ask(V3Write{{}, kind, Bytes(request.SerializeAsString()), {}, {}});
    ASSERT_TRUE(cluster_.run_until([&] { return node_.answered(call); }));
  }
  void put_keys(int count) {
    etcdserverpb::TxnRequest txn;
    for (int i = 0; i < count; ++i) txn.add_success()->mutable_request_put()->set_key(std::to_string(i));
    write(V3WriteKind::kTxn, txn);
  }
  [[nodiscard]] std::optional<Code> code_of(uint64_t call) const {
    if (!node_.answered(call)) return std::nullopt;
    const std::vector<Reply>& replies = node_.answers.by_token.at(call);
    EXPECT_EQ(replies.size(), 1U);
    const auto* status = std::get_if<Status>(&replies.front().body);
    return status == nullptr ? Code::kOk : status->code();
  }

  TestNodes cluster_{{1}};
  TestNode& node_ = cluster_.node(1);
  int checks_ = 0;
  int defragmentations_ = 0;
  Status stopped_by_;
};

TEST_F(MaintenanceTest, DefragmentWaitsForCompactedRowsAndForTheEngineWhileOthersAreServed) {
  put_keys(2500);
  put_keys(2500);
  etcdserverpb::CompactionRequest compaction;
  compaction.set_revision(3);
  write(V3WriteKind::kCompact, compaction);
  ASSERT_TRUE(node_.loop->machine().v3().keyspace().has_rows_to_delete());
  const uint64_t call = defragment();
  const uint64_t put = node_.put("/a", "x");
  run();
  EXPECT_EQ(node_.answer(put), "x");
  skip(Duration::seconds(3600));
  EXPECT_EQ(code_of(call), std::nullopt);
  tell(Defragmented{});
  EXPECT_EQ(code_of(call), Code::kOk);
  EXPECT_EQ(defragmentations_, 1);
}

TEST_F(MaintenanceTest, ALargeBacklogOfCompactedRowsIsDeletedFaster) {
  for (int i = 0; i < 25; ++i) put_keys(2500);
  const mvcc::Keyspace& keyspace = node_.loop->machine().v3().keyspace();
  etcdserverpb::CompactionRequest compaction;
  compaction.set_revision(keyspace.revision());
  write(V3WriteKind::kCompact, compaction);
  std::vector<uint64_t> deleted_per_tick;
  for (uint64_t rows = keyspace.tally().rows; keyspace.has_rows_to_delete(); rows = keyspace.tally().rows) {
    ASSERT_TRUE(cluster_.run_until([&] { return keyspace.tally().rows != rows; }));
    deleted_per_tick.push_back(rows - keyspace.tally().rows);
  }
  EXPECT_GE(std::ranges::max(deleted_per_tick), 4000U);
  EXPECT_EQ(keyspace.tally().rows, 2500U);
}

TEST_F(MaintenanceTest, CallsDuringADefragmentationShareTheNextOne) {
  const uint64_t first = defragment(), second = defragment(), third = defragment();
  tell(Defragmented{});
  EXPECT_EQ(code_of(first), Code::kOk);
  EXPECT_EQ(code_of(second), std::nullopt);
  tell(Defragmented{Status::resource_exhausted("no room")});
  EXPECT_EQ(code_of(second), Code::kResourceExhausted);
  EXPECT_EQ(code_of(third), Code::kResourceExhausted);
  EXPECT_EQ(defragmentations_, 2);
  EXPECT_TRUE(stopped_by_.is_ok());
}

TEST_F(MaintenanceTest, ADefragmentationThatASnapshotCancelsIsRepeated) {
  const uint64_t call = defragment();
  tell(Defragmented{Status(Code::kCancelled, "")});
  EXPECT_EQ(code_of(call), std::nullopt);
  EXPECT_EQ(defragmentations_, 2);
  tell(Defragmented{});
  EXPECT_EQ(code_of(call), Code::kOk);
}

TEST_F(MaintenanceTest, ADefragmentCallEndsByItsDeadlineItsClientOrAShutdown) {
  const uint64_t hasty = defragment(Duration::seconds(5)), gone = defragment(), patient = defragment();
  std::vector<Request> cancellation;
  cancellation.emplace_back(CancelCall{{&node_.answers, gone}});
  tell(std::move(cancellation));
  skip(Duration::seconds(5));
  EXPECT_EQ(code_of(hasty), Code::kDeadlineExceeded);
  tell(Shutdown{});
  EXPECT_EQ(code_of(patient), Code::kUnavailable);
  EXPECT_EQ(code_of(gone), std::nullopt);
}

TEST_F(MaintenanceTest, TheDataIsCheckedOnceADayAndDamageStopsTheMember) {
  const Duration hour = Duration::seconds(3600);
  skip(Duration::seconds(23 * 3600));
  EXPECT_EQ(checks_, 0);
  skip(hour);
  EXPECT_EQ(checks_, 1);
  tell(StateChecked{Status::internal("too many open files")});
  EXPECT_EQ(node_.loop->view().state_checks, 0U);
  skip(Maintenance::kStateCheckRetry);
  EXPECT_EQ(checks_, 2);
  tell(StateChecked{});
  const ClusterView view = node_.loop->view();
  EXPECT_EQ(view.state_checks, 1U);
  EXPECT_GT(view.state_checked_unix_ns, view.start_unix_ns);
  skip(Duration::seconds(23 * 3600));
  EXPECT_EQ(checks_, 2);
  skip(hour);
  EXPECT_EQ(checks_, 3);
  EXPECT_TRUE(stopped_by_.is_ok());
  tell(StateChecked{Status::data_loss("damaged")});
  EXPECT_EQ(stopped_by_.message(), "damaged");
}

TEST_F(MaintenanceTest, ADumpThatFindsDamageStartsACheck) {
  tell(SnapshotPart{1, Status::data_loss("damaged"), {}, 0, true});
  EXPECT_EQ(checks_, 1);
  tell(StateChecked{});
  tell(SnapshotFailed{Status::data_loss("damaged")});
  EXPECT_EQ(checks_, 2);
}

TEST_F(MaintenanceTest, TheWorkerFindsALostRowAndADamagedFile) {
  put_keys(10);
  skip(Duration::seconds(1));  // The engine gets the rows at the next tick.
  Mailbox<NodeEvent> reports;
  EngineWorker worker([&](NodeEvent event) { reports.post(std::move(event)); });
  const auto check = [&](const std::shared_ptr<storage::Engine>& engine) {
    worker.check(engine);
    return std::get<StateChecked>(reports.take().at(0)).status.code();
  };
  EXPECT_EQ(check(node_.engine), Code::kOk);
  storage::MemoryEngine::Rows rows = node_.engine->rows();
  rows.erase(rows.lower_bound("k"));
  EXPECT_EQ(check(std::make_shared<storage::MemoryEngine>(0, rows)), Code::kDataLoss);
  node_.engine->damage_files(Status::data_loss("a checksum is wrong"));
  EXPECT_EQ(check(node_.engine), Code::kDataLoss);
}

TEST(EngineWorker, ReleasesTheEngineInTheMiddleOfASlowCheck) {
  auto engine = std::make_shared<storage::MemoryEngine>(
      0, storage::MemoryEngine::Rows{{"large", std::string(1 << 20, 'x')}});
  const std::weak_ptr<storage::Engine> used = engine;
  Status result;
  Mailbox<bool> is_closed;
  EngineWorker worker([&](NodeEvent event) { result = std::get<StateChecked>(event).status; },
                      /*check_bytes_per_second=*/1);
  worker.check(std::move(engine));
  worker.release_engine([&] { is_closed.post(used.expired()); });
  EXPECT_TRUE(is_closed.take().at(0));
  EXPECT_EQ(result.code(), Code::kCancelled);
}

}  // namespace
}  // namespace rallypoint::server
