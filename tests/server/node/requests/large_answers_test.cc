// Large answers of writes, leases and rallypoint.v1 are not built while other clients wait.
#include <gmock/gmock.h>

#include "rendezvous/methods.h"
#include "tests/server/node/requests/requests_fixture.h"

namespace rallypoint::server {
namespace {

class LargeAnswers : public RequestsTest {
 protected:
  using Txn = etcdserverpb::TxnRequest;
  static constexpr int kKeys = 5000;
  static constexpr int64_t kLease = 7;

  void start(ClusterVersion version = ClusterVersion::k4) {
    Effects effects;
    ASSERT_TRUE(machine
                    ->apply({Term(1), Index(2), raft::EntryKind::kCommand,
                             encode_entry({Instant{1}, 0}, {}, version)},
                            effects)
                    .is_ok());
    machine->set_local(kSelf, kIncarnation);
    ASSERT_TRUE(machine->v3().lessor().grant(kLease, 60).is_ok());
    Txn txn;
    for (int i = 0; i < kKeys; ++i) {
      auto& put = *txn.add_success()->mutable_request_put();
      put.set_key("k" + std::to_string(i));
      put.set_lease(kLease);
    }
    send(V3WriteKind::kTxn, txn);
    sink.replies.clear();
  }
  void send(V3WriteKind kind, const google::protobuf::Message& message, const std::string& key = {}) {
    V3Write request = v3_write(sink, kind, message);
    request.idempotency_key = key;
    take(std::move(request));
    commit(requests.take_proposals(now));
    ASSERT_TRUE(machine->write_batch().is_ok());
  }
  template <class Range>
  static void cover_all(Range& range) {
    range.set_key("k");
    range.set_range_end("l");
  }
  static Txn range_put_range() {
    Txn txn;
    cover_all(*txn.add_success()->mutable_request_range());
    txn.add_success()->mutable_request_put()->set_key("k-new");
    cover_all(*txn.add_success()->mutable_request_range());
    return txn;
  }
  void delete_all(bool with_pairs = false) {
    etcdserverpb::DeleteRangeRequest request;
    cover_all(request);
    request.set_prev_kv(with_pairs);
    send(V3WriteKind::kDeleteRange, request);
  }
  void compact() {
    etcdserverpb::CompactionRequest request;
    request.set_revision(machine->v3().keyspace().revision());
    send(V3WriteKind::kCompact, request);
  }
  void run_slices(int count = 10'000) {
    while (count-- > 0 && requests.v3().has_slices())
      ASSERT_TRUE(requests.v3().run_slice(*machine, now, {}, at()).is_ok());
    requests.flush();
  }
  template <class Response>
  Response sliced_answer() {
    sink.replies.clear();
    run_slices();
    Response response;
    EXPECT_TRUE(response.ParseFromString(std::get<Bytes>(sink.replies.at(0).body).to_string()));
    return response;
  }
  Status last_error() { return std::get<Status>(sink.replies.at(sink.replies.size() - 1).body); }
};

TEST_F(LargeAnswers, RangesOfAWriteAreReadLaterAndSeeTheWritesBeforeThem) {
  start(ClusterVersion::k1);
  send(V3WriteKind::kTxn, range_put_range());
  delete_all();
  compact();
  ASSERT_TRUE(machine->compact_slice(3 * kKeys).is_ok());
  const auto answer = sliced_answer<etcdserverpb::TxnResponse>();
  EXPECT_EQ(answer.header().revision(), 3);
  EXPECT_EQ(answer.responses(0).response_range().kvs_size(), kKeys);
  EXPECT_EQ(answer.responses(2).response_range().kvs_size(), kKeys + 1);
}

TEST_F(LargeAnswers, PreviousPairsOfADeleteAreReadLater) {
  start();
  delete_all(true);
  const auto answer = sliced_answer<etcdserverpb::DeleteRangeResponse>();
  EXPECT_EQ(answer.deleted(), kKeys);
  EXPECT_EQ(answer.prev_kvs_size(), kKeys);
}

TEST_F(LargeAnswers, ARetryGetsTheSameAnswerAfterARestartUntilItIsCompacted) {
  start();
  send(V3WriteKind::kTxn, range_put_range(), "once");
  const std::string first = sliced_answer<etcdserverpb::TxnResponse>().SerializeAsString();
  delete_all();
  machine = open_machine(machine->engine());
  machine->set_local(kSelf, kIncarnation);
  send(V3WriteKind::kTxn, range_put_range(), "once");
  EXPECT_TRUE(sliced_answer<etcdserverpb::TxnResponse>().SerializeAsString() == first);
  compact();
  send(V3WriteKind::kTxn, range_put_range(), "once");
  EXPECT_THAT(last_error().message(), testing::HasSubstr("the write was executed"));
  EXPECT_EQ(machine->v3().keyspace().keys(), 0u);
}

TEST_F(LargeAnswers, AMemberThatDoesNotAnswerReadsNothingAndHasTheSameDigest) {
  start();
  const auto other = open_machine(machine->engine());
  V3Write request = v3_write(sink, V3WriteKind::kTxn, range_put_range());
  request.idempotency_key = "once";
  take(std::move(request));
  const auto commands = requests.take_proposals(now);
  commit(commands);
  Effects effects;
  ASSERT_TRUE(other->apply(entry_at(at().applied.value(), commands), effects).is_ok());
  EXPECT_EQ(other->v3().keyspace().counts().ranges, 0u);
  EXPECT_EQ(other->digest(), machine->digest());
}

TEST_F(LargeAnswers, BeforeVersion4AKeptAnswerIsComplete) {
  start(ClusterVersion::k3);
  send(V3WriteKind::kTxn, range_put_range(), "once");
  EXPECT_GT(std::get<Bytes>(sink.replies.at(0).body).size(), 100'000u);
}

TEST_F(LargeAnswers, ASnapshotEndsTheAnswerWithACodeThatIsNotRetried) {
  start();
  send(V3WriteKind::kTxn, range_put_range());
  requests.state_replaced(*machine, now, at());
  requests.flush();
  EXPECT_EQ(last_error().code(), Code::kDeadlineExceeded);
}

TEST_F(LargeAnswers, NoAnswerIsBuiltForAClientThatHasLeft) {
  start();
  take(v3_write(sink, V3WriteKind::kTxn, range_put_range()));
  take(CancelCall{{&sink, token}});
  commit(requests.take_proposals(now));
  run_slices();
  EXPECT_EQ(machine->v3().keyspace().counts().ranges, 0u);
}

TEST_F(LargeAnswers, TheKeyOfAClientThatHasLeftALongQueueIsDeleted) {
  start();
  V3Write request = v3_write(sink, V3WriteKind::kTxn, range_put_range());
  request.temporary_key = "k-new";
  take(std::move(request));
  take(CancelCall{{&sink, token}});
  for (const size_t keys : {kKeys + 1, kKeys}) {
    commit(requests.take_proposals(now));
    EXPECT_EQ(machine->v3().keyspace().keys(), keys);
  }
}

TEST_F(LargeAnswers, AJoinDoesNotReadTheTombstonesOfItsQueue) {
  start();
  delete_all();
  Txn join = range_put_range();
  join.mutable_success()->DeleteSubrange(0, 1);
  V3Write request = v3_write(sink, V3WriteKind::kTxn, join);
  request.temporary_key = "k-new";
  take(std::move(request));
  commit(requests.take_proposals(now));
  EXPECT_EQ(machine->v3().keyspace().keys(), 1u);
  EXPECT_EQ(machine->v3().keyspace().counts().ranges, 0u);
}

TEST_F(LargeAnswers, ComparesAndDeletesHaveALimitThatIgnoresCompactedKeys) {
  start();
  Txn txn;
  for (int i = 0; i < 110; ++i) {
    etcdserverpb::Compare& compare = *txn.add_compare();
    cover_all(compare);
    compare.set_result(etcdserverpb::Compare::LESS);
    compare.set_version(9);
    cover_all(*txn.add_success()->mutable_request_delete_range());
  }
  send(V3WriteKind::kTxn, txn);
  EXPECT_THAT(last_error().message(), testing::HasSubstr("more than 1020000 keys"));
  EXPECT_EQ(machine->v3().keyspace().keys(), size_t{kKeys});
  // This member still has the deleted keys in its index. Another one may not.
  delete_all();
  send(V3WriteKind::kTxn, range_put_range());
  compact();
  send(V3WriteKind::kTxn, txn);
  EXPECT_TRUE(std::holds_alternative<Bytes>(sink.replies.back().body));
}

TEST_F(LargeAnswers, TheKeysOfALeaseAreThoseOfTheFirstSlice) {
  start();
  auto request = std::make_unique<etcdserverpb::LeaseTimeToLiveRequest>();
  request->set_id(kLease);
  request->set_keys(true);
  take(V3Read{{&sink, ++token}, V3Read::Kind::kLeaseTimeToLive, std::move(request), false, {}});
  run_slices(2);
  delete_all();
  const auto answer = sliced_answer<etcdserverpb::LeaseTimeToLiveResponse>();
  EXPECT_EQ(answer.keys_size(), kKeys);
  EXPECT_EQ(answer.grantedttl(), 60);
}

TEST_F(LargeAnswers, TheListOfLeasesIsThatOfTheFirstSlice) {
  lease::Lessor& lessor = machine->v3().lessor();
  for (int64_t id = 0; id < 500; ++id)
    ASSERT_TRUE(lessor.grant(INT64_MIN + id, 60).is_ok() && lessor.grant(INT64_MAX - id, 60).is_ok());
  start();
  const std::vector<int64_t> expected = lessor.leases();
  take(V3Read{{&sink, ++token}, V3Read::Kind::kLeaseLeases, nullptr, false, {}});
  run_slices(1);
  etcdserverpb::LeaseRevokeRequest revoke;
  revoke.set_id(INT64_MAX);
  send(V3WriteKind::kLeaseRevoke, revoke);
  const auto answer = sliced_answer<etcdserverpb::LeaseLeasesResponse>();
  std::vector<int64_t> listed;
  for (const auto& lease : answer.leases()) listed.push_back(lease.id());
  EXPECT_EQ(listed, expected);
}

TEST_F(LargeAnswers, ParametersWaitUntilTheClientHasReadItsEarlierAnswers) {
  const auto call = [&](rendezvous::Kind kind, auto request, bool logged) {
    request.set_job("j");
    take(RallyCall{{&sink, ++token}, kind, Bytes(request.SerializeAsString()), logged, {}});
    commit(requests.take_proposals(now));
    requests.confirm_read_batch(requests.start_read_batch(now), at().applied, now);
    requests.serve_reads(*machine, now, {}, at());
    run_slices();
  };
  call(rendezvous::Kind::kSubmit, v1::SubmitRequest(), true);
  v1::SetParamRequest set;
  set.set_name("p");
  set.set_value(std::string(1 << 20, 'v'));
  call(rendezvous::Kind::kSetParam, set, true);
  sink.replies.clear();
  v1::GetParamRequest get;
  get.set_name("p");
  for (int i = 0; i < 20; ++i) {
    call(rendezvous::Kind::kGetParam, get, false);
    call(rendezvous::Kind::kListParams, v1::ListParamsRequest(), false);
  }
  const size_t answered = std::exchange(sink.replies, {}).size();
  EXPECT_LE(answered, 32u);
  requests.expire(now, at());
  run_slices();
  EXPECT_EQ(answered + sink.replies.size(), 40u);
}

}  // namespace
}  // namespace rallypoint::server
