// What one client can take from a node: time of the loop, memory, log and disk. Whole nodes in virtual time.
#include <gtest/gtest.h>

#include <algorithm>
#include <memory>
#include <string>
#include <vector>

#include "rendezvous/store.pb.h"
#include "server/common/protocol/v2_json.h"
#include "server/node/requests/step_pause.h"
#include "server/training/calls/store_replies.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

class NodeFairness : public testing::Test {
 protected:
  static constexpr size_t kValueBytes = 40'000;
  static constexpr size_t kTotalBytes = 1'200'000;

  NodeFairness() {
    MemoryPlan plan;
    plan.pools.fill({kTotalBytes / 3 * 4 - 20'000, kTotalBytes / 3, MemoryPlan::kSmallAnswerBytes});
    plan.pools[static_cast<size_t>(Pool::kWaiting)] = {1 << 30, 50'000, MemoryPlan::kSmallRequestBytes};
    plan.pools[static_cast<size_t>(Pool::kBuilding)].bytes = kTotalBytes / 3;
    node.accounts = TestAccounts(plan);
    node.settings.requests.v3.part_bytes = kValueBytes;
    node.settings.slices_per_turn_max = 1;
    restart();
  }
  void restart() {
    node.restart();
    EXPECT_TRUE(cluster.settle());
  }
  void wait_for(uint64_t token) {
    ASSERT_TRUE(cluster.run_until([&] { return node.answered(token); }));
  }
  void write(V3WriteKind kind, const google::protobuf::Message& message) {
    wait_for(node.ask(V3Write{{}, kind, Bytes(message.SerializeAsString()), {}, {}}));
  }
  void fill(int keys, size_t value_bytes) {
    for (int first = 0; first < keys; first += 100) {
      etcdserverpb::TxnRequest txn;
      for (int key = first; key < std::min(keys, first + 100); ++key) {
        auto& put = *txn.add_success()->mutable_request_put();
        put.set_key("k" + std::to_string(key));
        put.set_value(std::string(value_bytes, 'v'));
      }
      write(V3WriteKind::kTxn, txn);
    }
  }
  static etcdserverpb::RangeRequest range(const std::string& key = "k", const std::string& end = "l") {
    etcdserverpb::RangeRequest request;
    request.set_key(key);
    request.set_range_end(end);
    return request;
  }
  static etcdserverpb::TxnRequest counts(int ranges) {
    etcdserverpb::TxnRequest txn;
    etcdserverpb::RangeRequest filtered = range();
    filtered.set_min_mod_revision(INT64_MAX);  // Unlike count_only, this visits every key.
    for (int i = 0; i < ranges; ++i) *txn.add_success()->mutable_request_range() = filtered;
    return txn;
  }
  /// Each call is on a connection of its own, unless use_same_connection() comes before it.
  template <class Message>
  uint64_t read(const Message& message, V3Read::Kind kind = V3Read::Kind::kRange) {
    return node.ask(V3Read{{}, kind, std::make_unique<Message>(message), true, {}});
  }
  uint64_t call(rendezvous::Kind kind, const google::protobuf::Message& message, bool is_write = false) {
    return node.ask(RallyCall{{}, kind, Bytes(message.SerializeAsString()), is_write, {}});
  }
  void use_same_connection() { node.tokens += TestNode::kConnections - 1; }
  template <class T>
  void tell(uint64_t token) {
    std::vector<Request> batch;
    batch.emplace_back(T{{&node.answers, token}});
    node.post(std::move(batch));
  }
  Reply& last_reply(uint64_t token) { return node.answers.by_token.at(token).back(); }
  /// Lets the node do all that it can. Then the clients read; returns how many bytes there were.
  size_t read_unsent() {
    cluster.run(Duration::millis(300));
    size_t bytes = 0;
    for (const auto& [token, replies] : std::exchange(node.answers.by_token, {})) {
      for (const Reply& reply : replies) {
        if (const auto* message = std::get_if<Bytes>(&reply.body)) bytes += message->size();
        if (const auto* parts = std::get_if<WatchParts>(&reply.body))
          for (const WatchPart& part : parts->parts) bytes += part.response.size();
      }
    }
    return bytes;
  }
  /// Returns how many values the clients got in all.
  size_t read_all_expecting_at_most(size_t bytes_at_a_time) {
    size_t total = 0;
    while (const size_t bytes = read_unsent()) {
      EXPECT_LE(bytes, bytes_at_a_time);
      total += bytes;
    }
    return total / kValueBytes;
  }

  TestNodes cluster{{1}};
  TestNode& node = cluster.node(1);
};

TEST_F(NodeFairness, OthersAreServedDuringALongTransactionAndAHash) {
  fill(2000, 1);
  const uint64_t txn = read(counts(8), V3Read::Kind::kTxn);
  const uint64_t hash = read(etcdserverpb::HashKVRequest(), V3Read::Kind::kHashKv);
  const uint32_t hash_before =
      node.loop->machine().v3().keyspace().hash_kv(0, mvcc::Keyspace::HashKind::kEtcd)->hash;
  cluster.step();
  cluster.step();
  etcdserverpb::PutRequest put;
  put.set_key("k9999");
  write(V3WriteKind::kPut, put);
  wait_for(read(range("k1", "")));
  EXPECT_FALSE(node.answered(txn));
  EXPECT_FALSE(node.answered(hash));
  wait_for(txn);
  etcdserverpb::TxnResponse counted;
  ASSERT_TRUE(counted.ParseFromString(std::get<Bytes>(last_reply(txn).body).to_string()));
  EXPECT_EQ(counted.responses(7).response_range().count(), 2000);
  etcdserverpb::HashKVResponse hashed;
  ASSERT_TRUE(hashed.ParseFromString(std::get<Bytes>(last_reply(hash).body).to_string()));
  EXPECT_EQ(hashed.hash(), hash_before);
}

TEST_F(NodeFairness, OthersAreServedWhileAV2DirectoryIsRead) {
  for (int i = 0; i < 1000; ++i) node.put("/d/" + std::to_string(i), "old");
  wait_for(node.tokens);
  const auto before = std::get<v2::EventPtr>(node.loop->machine().tree().read({"/d"}, {}));
  const uint64_t listing = node.get("/d");
  wait_for(node.put("/d/999", "new"));
  EXPECT_FALSE(node.answered(listing));
  wait_for(listing);
  EXPECT_EQ(last_reply(listing).encoded.view(), encode_event(*before));
  EXPECT_EQ(last_reply(listing).etcd_index, before->etcd_index);
}

TEST_F(NodeFairness, TheClockEndsLongWorkWhichPausesOnlyWhileOthersAreActive) {
  node.settings.slices_per_turn_max = 1000;
  restart();
  fill(1000, 1);
  cluster.run(Duration::millis(100));
  cluster.clock.look = Duration::micros(20);
  const uint64_t txn = read(counts(128), V3Read::Kind::kTxn);
  cluster.step();
  EXPECT_TRUE(node.loop->wants_turn());
  wait_for(read(range("k1", "")));
  EXPECT_FALSE(node.answered(txn));
  EXPECT_FALSE(node.loop->wants_turn());
  EXPECT_LT(node.loop->next_tick() - cluster.clock.now, Duration::millis(1));
}

TEST_F(NodeFairness, ConnectionsTakeTurnsAndTheirQueuesAreBounded) {
  fill(1000, 1);
  const uint64_t first = read(range());
  for (int i = 0; i < 300; ++i) use_same_connection(), read(range());
  const uint64_t last = node.tokens;
  wait_for(read(range()));
  EXPECT_FALSE(node.answered(first));
  EXPECT_EQ(std::get<Status>(last_reply(last).body).code(), Code::kResourceExhausted);
}

TEST_F(NodeFairness, LargeRangesWaitUntilClientsHaveRead) {
  fill(9, kValueBytes);
  for (int i = 0; i < 20; ++i) read(range());
  EXPECT_EQ(read_all_expecting_at_most(kTotalBytes + 20 * kValueBytes), 180U);
}

TEST_F(NodeFairness, AClientThatReadsNothingStopsOnlyItself) {
  fill(50, kValueBytes);
  const uint64_t huge = read(range());
  wait_for(huge);
  use_same_connection();
  const uint64_t own = read(range("k1", ""));
  wait_for(read(range()));
  EXPECT_FALSE(node.answered(own));
  node.answers.by_token.erase(huge);
  wait_for(own);
}

TEST_F(NodeFairness, AReadThatGetsNoMemoryFailsInTheEnd) {
  fill(20, kValueBytes);
  for (int i = 0; i < 3; ++i) wait_for(read(range()));
  const uint64_t large = read(range());
  wait_for(read(range("k1", "")));
  cluster.run(Duration::millis(50));
  EXPECT_FALSE(node.answered(large));
  cluster.clock.now = cluster.clock.now + LongReads::kPausedMax;
  wait_for(large);
  EXPECT_EQ(std::get<Status>(last_reply(large).body).code(), Code::kResourceExhausted);
}

TEST_F(NodeFairness, AReadWaitsAsLongAsItsClientReads) {
  fill(20, kValueBytes);
  Charge unread(node.accounts[node.tokens % TestNode::kConnections], Pool::kAnswers, kTotalBytes);
  use_same_connection();
  const uint64_t large = read(range());
  for (int minute = 0; minute < 3; ++minute) {
    cluster.run(Duration::millis(50));
    ASSERT_FALSE(node.answered(large));
    cluster.clock.now = cluster.clock.now + LongReads::kPausedMax;
    unread.set(unread.bytes() - 100'000);
  }
  unread.set(0);
  wait_for(large);
  EXPECT_GT(std::get<Bytes>(last_reply(large).body).size(), 20 * kValueBytes);
}

TEST_F(NodeFairness, CancelledReadsReleaseTheMemoryForOthers) {
  fill(50, kValueBytes);
  const uint64_t first = node.tokens + 1;
  for (int i = 0; i < 10; ++i) read(range());
  cluster.run(Duration::millis(15));
  for (uint64_t token = first; token < node.tokens; ++token) tell<CancelCall>(token);
  EXPECT_EQ(read_unsent() / kValueBytes, 50U);
}

TEST_F(NodeFairness, LargeEventsWaitUntilClientsHaveRead) {
  for (int i = 0; i < 100; ++i) {
    auto request = std::make_unique<etcdserverpb::WatchRequest>();
    request->mutable_create_request()->set_key("k");
    request->mutable_create_request()->set_range_end("l" + std::to_string(i));
    node.ask(V3WatchMessage{{}, std::move(request)});
  }
  fill(1, kValueBytes);
  fill(1, kValueBytes);
  EXPECT_EQ(read_all_expecting_at_most(kTotalBytes + 7 * kValueBytes), 200U);
}

TEST_F(NodeFairness, ABurstOfWatchersWaitsInOrderAndDelaysNoOtherClient) {
  const auto create = [&](uint64_t token, uint64_t connection, int count) {
    std::vector<Request> batch;
    for (int i = 0; i < count; ++i) {
      auto request = std::make_unique<etcdserverpb::WatchRequest>();
      request->mutable_create_request()->set_key("k");
      request->mutable_create_request()->set_watch_id(i + 1);
      batch.emplace_back(
          V3WatchMessage{{&node.answers, token, {}, node.accounts[connection]}, std::move(request)});
    }
    node.post(std::move(batch));
  };
  const auto created = [&](uint64_t token) {
    std::vector<int64_t> ids;
    for (const Reply& reply : node.answers.by_token[token])
      for (const WatchPart& part : std::get<WatchParts>(reply.body).parts) ids.push_back(part.watch_id);
    return ids;
  };
  const uint64_t burst = ++node.tokens, closed = ++node.tokens, quiet = ++node.tokens;
  create(burst, 0, 20'000);
  create(closed, 0, 1000);
  create(quiet, 1, 1);
  tell<CancelCall>(closed);
  fill(1, 1);
  wait_for(quiet);
  EXPECT_LT(created(burst).size(), 10'000U);
  cluster.run(Duration::seconds(2));
  EXPECT_EQ(created(burst).size(), 20'000U);
  EXPECT_TRUE(std::ranges::is_sorted(created(burst)));
  EXPECT_EQ(node.loop->view().store.watchers, 20'001U);
}

TEST_F(NodeFairness, ASlowRangeStreamDelaysCompactionByAMinuteAtMost) {
  fill(50, kValueBytes);
  const uint64_t stream = read(range(), V3Read::Kind::kRangeStream);
  wait_for(stream);
  const auto read_part_after = [&](Duration time) {
    node.answers.by_token.erase(stream);
    cluster.clock.now = cluster.clock.now + time;
    tell<V3More>(stream);
    cluster.run(Duration::millis(200));
    return !last_reply(stream).final;
  };
  EXPECT_TRUE(read_part_after(Duration::seconds(500)));
  fill(50, 1);
  const mvcc::Keyspace& keyspace = node.loop->machine().v3().keyspace();
  etcdserverpb::CompactionRequest compaction;
  compaction.set_revision(keyspace.revision());
  write(V3WriteKind::kCompact, compaction);
  cluster.run(Duration::millis(200));
  EXPECT_TRUE(read_part_after(Duration::seconds(40)));
  EXPECT_TRUE(keyspace.has_rows_to_delete());
  ASSERT_FALSE(read_part_after(Duration::seconds(40)));
  EXPECT_EQ(std::get<Status>(last_reply(stream).body).code(), Code::kOutOfRange);
  EXPECT_FALSE(keyspace.has_rows_to_delete());
}

TEST_F(NodeFairness, GetsOfTheWorkerStoreWaitUntilTheirOwnClientHasRead) {
  v1::StoreRequest request;
  request.set_run("job");
  request.set_operation(v1::STORE_SET);
  request.add_keys("k");
  request.add_values(std::string(kValueBytes, 'v'));
  wait_for(call(rendezvous::Kind::kStoreCall, request, true));
  request.set_operation(v1::STORE_GET);
  request.clear_values();
  for (int i = 0; i < 50; ++i) use_same_connection(), call(rendezvous::Kind::kStoreCall, request);
  wait_for(call(rendezvous::Kind::kStoreCall, request));
  EXPECT_EQ(read_all_expecting_at_most(kTotalBytes / 3 + 2 * kValueBytes), 51U);
}

TEST_F(NodeFairness, OnlyLargeGetsOfTheWorkerStoreWaitForAFullPool) {
  const auto set_and_get = [&](const std::string& key, size_t bytes) {
    v1::StoreRequest request;
    request.set_run("job");
    request.set_operation(v1::STORE_SET);
    request.add_keys(key);
    request.add_values(std::string(bytes, 'v'));
    wait_for(call(rendezvous::Kind::kStoreCall, request, true));
    request.set_operation(v1::STORE_GET);
    request.clear_values();
    return call(rendezvous::Kind::kStoreCall, request);
  };
  std::vector<Charge> unread;
  unread.reserve(5);
  for (int i = 0; i < 5; ++i) unread.emplace_back(node.accounts[1000 + i], Pool::kAnswers, kTotalBytes);
  const uint64_t large = set_and_get("large", 100'000);
  wait_for(set_and_get("small", 100));
  EXPECT_FALSE(node.answered(large));
  cluster.run(Duration::seconds(6));
  EXPECT_TRUE(node.answered(large)) << "other clients must not stop it for ever";
  const uint64_t next = set_and_get("large", 100'000);
  cluster.run(Duration::seconds(1));
  EXPECT_FALSE(node.answered(next));
  unread.clear();
  cluster.run(Duration::seconds(1));
  EXPECT_TRUE(node.answered(next));
}

TEST_F(NodeFairness, LargeGetsOfTheWorkerStoreAreSpreadOverTurnsWithoutAWait) {
  node.accounts = TestAccounts();
  v1::StoreRequest request;
  request.set_run("job");
  request.set_operation(v1::STORE_SET);
  request.add_keys("k");
  request.add_values(std::string(StoreReplies::kConnectionBytesPerTurn, 'v'));
  wait_for(call(rendezvous::Kind::kStoreCall, request, true));
  request.set_operation(v1::STORE_GET);
  request.clear_values();
  for (int i = 0; i < 20; ++i) use_same_connection(), call(rendezvous::Kind::kStoreCall, request);
  const uint64_t last = node.tokens;
  wait_for(call(rendezvous::Kind::kStoreCall, request));
  EXPECT_FALSE(node.answered(last));
  while (node.loop->wants_turn()) node.loop->turn();
  EXPECT_TRUE(node.answered(last));
}

TEST_F(NodeFairness, WaitingGetsOfTheWorkerStoreAreAnsweredWhenTheirKeyIsSet) {
  v1::StoreRequest request;
  request.set_run("job");
  request.set_operation(v1::STORE_GET);
  request.add_keys("k");
  for (int i = 0; i < 50; ++i) use_same_connection(), call(rendezvous::Kind::kStoreCall, request);
  const uint64_t last = node.tokens;
  cluster.run(Duration::millis(50));
  ASSERT_FALSE(node.answered(last));
  request.set_operation(v1::STORE_SET);
  request.add_values(std::string(kValueBytes, 'v'));
  wait_for(call(rendezvous::Kind::kStoreCall, request, true));
  EXPECT_TRUE(node.answered(last));
}

TEST_F(NodeFairness, WaitingGetsWithDifferentAnswersWaitForMemory) {
  v1::StoreRequest request;
  request.set_run("job");
  request.set_operation(v1::STORE_GET);
  request.add_keys();
  for (int i = 0; i < 50; ++i) {
    request.set_keys(0, std::to_string(i));
    use_same_connection(), call(rendezvous::Kind::kStoreCall, request);
  }
  const uint64_t last = node.tokens;
  cluster.run(Duration::millis(50));
  request.set_operation(v1::STORE_SET);
  request.add_values();
  for (int i = 0; i < 50; ++i) {
    request.set_keys(0, std::to_string(i));
    request.set_values(0, std::string(kValueBytes, static_cast<char>(i)));
    wait_for(call(rendezvous::Kind::kStoreCall, request, true));
  }
  EXPECT_FALSE(node.answered(last));
  EXPECT_EQ(read_all_expecting_at_most(kTotalBytes), 50U);
}

TEST_F(NodeFairness, ALargeListingDelaysOnlyTheNextOneOfItsConnection) {
  v1::SubmitRequest job;
  job.set_job("job");
  wait_for(call(rendezvous::Kind::kSubmit, job, true));
  v1::SetParamRequest param;
  param.set_job("job");
  param.set_name("large");
  for (int i = 0; i < 60'000; ++i) *param.mutable_value() += std::to_string(i);
  wait_for(call(rendezvous::Kind::kSetParam, param, true));
  v1::ListParamsRequest request;
  request.set_job("job");
  cluster.clock.look = Duration::millis(50);
  const uint64_t first = call(rendezvous::Kind::kListParams, request);
  cluster.step();
  cluster.clock.look = {};
  wait_for(first);
  v1::ListParamsResponse listed;
  ASSERT_TRUE(listed.ParseFromString(std::get<Bytes>(last_reply(first).body).to_string()));
  EXPECT_TRUE(listed.params(0).value() == param.value());
  node.answers.by_token.clear();
  use_same_connection();
  const uint64_t second = call(rendezvous::Kind::kListParams, request);
  wait_for(call(rendezvous::Kind::kListParams, request));
  EXPECT_FALSE(node.answered(second));
  wait_for(second);
}

class WideWritesOfANode : public NodeFairness {
 protected:
  WideWritesOfANode() { fill(WideWrites::kNarrowKeysMax + 1, 1); }
  /// The tombstones keep each further delete wide.
  uint64_t erase(Duration timeout = Duration::seconds(60), const std::string& end = "l") {
    etcdserverpb::DeleteRangeRequest request;
    request.set_key("k");
    request.set_range_end(end);
    V3Write write{{}, V3WriteKind::kDeleteRange, Bytes(request.SerializeAsString()), {}, {}};
    write.timeout = timeout;
    return node.ask(std::move(write));
  }
  void begin_longest_pause() {
    cluster.clock.look = Duration::millis(30);
    wait_for(erase());
    cluster.clock.look = {};
  }
  Code code_of(uint64_t token) {
    wait_for(token);
    const auto* status = std::get_if<Status>(&last_reply(token).body);
    return status != nullptr ? status->code() : Code::kOk;
  }
};

TEST_F(WideWritesOfANode, ThePauseHoldsForAllConnectionsAndNotForNarrowWrites) {
  begin_longest_pause();
  etcdserverpb::TxnRequest txn;
  auto& compare = *txn.add_failure()->mutable_request_txn()->add_compare();
  compare.set_key("k");
  compare.set_range_end("l");
  const uint64_t nested = node.ask(V3Write{{}, V3WriteKind::kTxn, Bytes(txn.SerializeAsString()), {}, {}});
  const uint64_t wide = erase();
  wait_for(erase(Duration::seconds(60), "k2"));
  cluster.run(Duration::millis(100));
  EXPECT_FALSE(node.answered(nested) || node.answered(wide));
  cluster.run(kStepPauseMax);
  EXPECT_TRUE(node.answered(nested) && node.answered(wide));
}

TEST_F(WideWritesOfANode, AWriteWithLittleTimeSkipsThePauseAndLaterOnesDoNot) {
  begin_longest_pause();
  EXPECT_EQ(code_of(erase(Duration::millis(200))), Code::kOk);
  begin_longest_pause();
  const uint64_t later = erase();
  cluster.run(Duration::millis(100));
  EXPECT_FALSE(node.answered(later));
}

TEST_F(WideWritesOfANode, ConnectionsTakeTurns) {
  const uint64_t first = erase();
  for (int i = 0; i < 10; ++i) use_same_connection(), erase();
  const uint64_t last = node.tokens;
  wait_for(erase());
  EXPECT_TRUE(node.answered(first));
  EXPECT_FALSE(node.answered(last));
  EXPECT_EQ(code_of(last), Code::kOk);
}

TEST_F(WideWritesOfANode, WritesThatEndWhileTheyWaitAreNotExecuted) {
  node.disk_holds = true;
  erase(Duration::millis(100));
  cluster.step();
  tell<CancelCall>(erase());
  EXPECT_EQ(code_of(erase(Duration::millis(30))), Code::kUnavailable);
  cluster.run(Duration::millis(100));  // The first one times out too, which must not block later ones.
  node.disk_holds = false;
  EXPECT_EQ(code_of(erase()), Code::kOk);
  EXPECT_EQ(node.loop->machine().v3().keyspace().counts().deletes, 2U);
}

}  // namespace
}  // namespace rallypoint::server
