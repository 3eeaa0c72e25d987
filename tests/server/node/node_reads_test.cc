// Reads that run beside the node loop: at a worker, or in the middle of a long write.
#include <gtest/gtest.h>

#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

class NodeReads : public testing::Test {
 protected:
  static constexpr int kKeys = 2000;

  NodeReads() {
    node.settings.requests.v3.reads.has_workers = true;
    node.settings.requests.v3.watch.prefetch_bytes = 64 << 10;
    node.settings.slices_per_turn_max = 1;
    node.settings.yield_interval = {};
    node.adjust_environment = [this](MemberEnvironment& environment) {
      environment.executor.run_read = [this](auto task, bool) { tasks.push_back(std::move(task)); };
      environment.executor.release_engine = [this](auto) { ++retired; };
    };
    EXPECT_TRUE(cluster.settle());
    for (int i = 0; i < kKeys; ++i) {
      etcdserverpb::PutRequest put;
      put.set_key("k" + std::to_string(i));
      put.set_value("v");
      write(V3WriteKind::kPut, put);
    }
    run();
    EXPECT_TRUE(node.engine->flush().is_ok());
    node.restart();  // The cache is empty now.
    EXPECT_TRUE(cluster.settle());
    node.engine->on_read = [this] { ++reads_of_loop; };
  }
  void run() { cluster.run(Duration::millis(300)); }
  uint64_t write(V3WriteKind kind, const google::protobuf::Message& message) {
    return node.ask(V3Write{{}, kind, Bytes(message.SerializeAsString()), {}, {}});
  }
  uint64_t delete_all() {
    etcdserverpb::DeleteRangeRequest request;
    request.set_key("k");
    request.set_range_end("l");
    return write(V3WriteKind::kDeleteRange, request);
  }
  /// As Kubernetes does it.
  uint64_t update(const std::string& key, int64_t revision) {
    etcdserverpb::TxnRequest txn;
    etcdserverpb::Compare& compare = *txn.add_compare();
    compare.set_key(key);
    compare.set_target(etcdserverpb::Compare::MOD);
    compare.set_mod_revision(revision);
    txn.add_success()->mutable_request_put()->set_key(key);
    txn.add_failure()->mutable_request_range()->set_key(key);
    return write(V3WriteKind::kTxn, txn);
  }
  static etcdserverpb::TxnRequest compare_value(const std::string& key) {
    etcdserverpb::TxnRequest txn;
    etcdserverpb::Compare& compare = *txn.add_compare();
    compare.set_key(key);
    compare.set_target(etcdserverpb::Compare::VALUE);
    compare.set_value("v");
    txn.add_success()->mutable_request_put()->set_key("other");
    return txn;
  }
  uint64_t watch_with_previous(const std::string& key) {
    auto request = std::make_unique<etcdserverpb::WatchRequest>();
    request->mutable_create_request()->set_key(key);
    request->mutable_create_request()->set_prev_kv(true);
    return node.ask(V3WatchMessage{{}, std::move(request)});
  }
  uint64_t read(const std::string& key, const std::string& end = "",
                const etcdserverpb::RangeRequest& options = {}) {
    auto request = std::make_unique<etcdserverpb::RangeRequest>(options);
    request->set_key(key);
    request->set_range_end(end);
    return node.ask(V3Read{{}, V3Read::Kind::kRange, std::move(request), false, {}});
  }
  void run_workers() {
    for (const auto& task : std::exchange(tasks, {})) {
      const int before = reads_of_loop;
      task();
      reads_of_loop = before;
    }
  }
  template <class Response>
  Response answer_to(uint64_t token) {
    EXPECT_TRUE(cluster.run_until([&] { return run_workers(), node.answered(token); }));
    Response response;
    EXPECT_TRUE(
        response.ParseFromString(std::get<Bytes>(node.answers.by_token.at(token)[0].body).to_string()));
    return response;
  }
  int pairs_of(uint64_t token) { return answer_to<etcdserverpb::RangeResponse>(token).kvs_size(); }

  TestNodes cluster{{1}};
  TestNode& node = cluster.node(1);
  std::vector<std::function<void()>> tasks;
  int retired = 0, reads_of_loop = 0;
};

TEST_F(NodeReads, OnlyAWorkerReadsTheEngineAndThenTheRowIsCached) {
  const uint64_t first = read("k1");
  run();
  EXPECT_FALSE(node.answered(first));
  EXPECT_EQ(pairs_of(first), 1);
  const uint64_t second = read("k1");
  cluster.step();
  EXPECT_TRUE(node.answered(second));
}

TEST_F(NodeReads, AWorkerLoadsTheRowsThatARangeSortsOrFilters) {
  etcdserverpb::RangeRequest by_value, names;
  by_value.set_sort_target(etcdserverpb::RangeRequest::VALUE);
  EXPECT_EQ(pairs_of(read("k1", "k2", by_value)), 1111);
  EXPECT_EQ(pairs_of(read("k20", "k21", by_value)), 11);
  names.set_keys_only(true);
  names.set_sort_order(etcdserverpb::RangeRequest::DESCEND);
  EXPECT_EQ(pairs_of(read("k", "l", names)), kKeys);
  delete_all();
  run();
  names.set_revision(kKeys + 1);
  EXPECT_EQ(pairs_of(read("k", "l", names)), kKeys);
  EXPECT_EQ(reads_of_loop, 0);
}

TEST_F(NodeReads, AWorkerLoadsTheValuesThatAReadOnlyTransactionCompares) {
  for (const char* end : {"", "l"}) {
    auto request = std::make_unique<etcdserverpb::TxnRequest>();
    etcdserverpb::Compare& compare = *request->add_compare();
    compare.set_key("k0");
    compare.set_range_end(end);
    compare.set_target(etcdserverpb::Compare::VALUE);
    compare.set_value("v");
    const uint64_t txn = node.ask(V3Read{{}, V3Read::Kind::kTxn, std::move(request), false, {}});
    EXPECT_TRUE(answer_to<etcdserverpb::TxnResponse>(txn).succeeded());
  }
  EXPECT_EQ(reads_of_loop, 0);
}

TEST_F(NodeReads, WorkersLoadTheHistoryOfAWatcherInParallel) {
  auto request = std::make_unique<etcdserverpb::WatchRequest>();
  request->mutable_create_request()->set_key("k" + std::to_string(kKeys - 1));
  request->mutable_create_request()->set_start_revision(1);
  const uint64_t watch = node.ask(V3WatchMessage{{}, std::move(request)});
  run();
  size_t most_tasks = 0;
  for (int round = 0; !tasks.empty() && round < kKeys; ++round) {
    EXPECT_EQ(node.answers.by_token.at(watch).size(), 1U);
    most_tasks = std::max(most_tasks, tasks.size());
    run_workers();
    run();
  }
  EXPECT_GE(most_tasks, 16U);
  EXPECT_EQ(reads_of_loop, 0);
  EXPECT_EQ(node.answers.by_token.at(watch).size(), 2U) << "the creation and the event";
}

TEST_F(NodeReads, OnlyTheWatcherWaitsForThePreviousPairOfAnUpdate) {
  const uint64_t watch = watch_with_previous("k1");
  run();
  const uint64_t txn = update("k1", 3);
  run();
  EXPECT_TRUE(node.answered(txn));
  EXPECT_EQ(node.answers.by_token.at(watch).size(), 1U);
  run_workers();
  run();
  EXPECT_EQ(node.answers.by_token.at(watch).size(), 2U);
  EXPECT_EQ(reads_of_loop, 0);
}

TEST_F(NodeReads, AWorkerLoadsWhatAWriteWillRead) {
  const auto failed = answer_to<etcdserverpb::TxnResponse>(update("k1", 1));
  EXPECT_EQ(failed.responses(0).response_range().kvs(0).value(), "v");
  EXPECT_TRUE(
      answer_to<etcdserverpb::TxnResponse>(write(V3WriteKind::kTxn, compare_value("k2"))).succeeded());
  etcdserverpb::PutRequest put;
  put.set_key("k3");
  put.set_prev_kv(true);
  EXPECT_EQ(answer_to<etcdserverpb::PutResponse>(write(V3WriteKind::kPut, put)).prev_kv().value(), "v");
  etcdserverpb::DeleteRangeRequest erase;
  erase.set_key("k40");
  erase.set_range_end("k41");
  erase.set_prev_kv(true);
  EXPECT_EQ(
      answer_to<etcdserverpb::DeleteRangeResponse>(write(V3WriteKind::kDeleteRange, erase)).prev_kvs_size(),
      11);
  EXPECT_EQ(reads_of_loop, 0);
}

TEST_F(NodeReads, AWriteWhoseRowsDoNotComeTimesOutAndIsNeverExecuted) {
  const uint64_t txn = write(V3WriteKind::kTxn, compare_value("k2"));
  const uint64_t other = update("k1", 3);
  run();
  EXPECT_TRUE(node.answered(other));
  cluster.run(Duration::seconds(8));
  ASSERT_TRUE(node.answered(txn));
  EXPECT_EQ(std::get<Status>(node.answers.by_token.at(txn)[0].body).code(), Code::kUnavailable);
  run_workers();
  run();
  EXPECT_EQ(node.loop->machine().v3().keyspace().revision(), kKeys + 2);
}

TEST_F(NodeReads, ARangeAtAWorkerSurvivesACompaction) {
  const uint64_t range = read("k", "l");
  run();
  ASSERT_EQ(tasks.size(), 1U);
  delete_all();
  run();
  etcdserverpb::CompactionRequest compaction;
  compaction.set_revision(kKeys + 2);
  write(V3WriteKind::kCompact, compaction);
  run();
  ASSERT_EQ(node.loop->machine().v3().keyspace().compacted(), kKeys + 2);
  EXPECT_EQ(pairs_of(range), kKeys);
}

TEST_F(NodeReads, ARangeKeepsTheStateThatASnapshotReplaces) {
  run();
  const uint64_t range = read("k", "l");
  cluster.step();
  ASSERT_TRUE(tasks.empty()) << "it has not seen all keys yet";
  auto machine = StateMachine::open(node.engine, {}, node.settings.state).value();
  const raft::SnapshotMeta meta = machine->applied();
  node.post(SnapshotInstalled{std::move(machine), meta});
  run();
  EXPECT_EQ(retired, 0);
  EXPECT_EQ(pairs_of(range), kKeys);
  run();
  EXPECT_EQ(retired, 1);
}

TEST_F(NodeReads, ASerializableGetSeesNothingOfADeleteThatIsHalfDone) {
  uint64_t get = 0;
  bool was_answered_meanwhile = false;
  node.in_yield = [&] {
    const size_t keys = node.loop->machine().v3().keyspace().keys();
    if (keys == 0 || keys == kKeys) return;
    if (get == 0) get = read("k0");  // It was deleted first.
    run_workers();
    was_answered_meanwhile = node.answered(get);
  };
  delete_all();
  run();
  ASSERT_TRUE(was_answered_meanwhile);
  EXPECT_EQ(pairs_of(get), 1);
  EXPECT_EQ(pairs_of(read("k0")), 0);
}

}  // namespace
}  // namespace rallypoint::server
