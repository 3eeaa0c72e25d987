// The steps that only v3 calls have: the quota, compactions, leases and large answers.
#include "tests/server/node/requests/requests_fixture.h"

namespace rallypoint::server {
namespace {

/// etcd's `physical`: the answer says that the rows are gone from the disk, not only marked.
TEST_F(RequestsTest, APhysicalCompactionIsAnsweredWhenItsRowsAreGone) {
  const auto write = [&](V3WriteKind kind, const google::protobuf::Message& message) {
    take(v3_write(sink, kind, message));
    commit(requests.take_proposals(now));
    sink.replies.clear();
  };
  etcdserverpb::PutRequest put;
  put.set_key("k");
  for (int i = 0; i < 10; ++i) write(V3WriteKind::kPut, put);
  const auto compact = [&](int64_t revision, bool physical) {
    etcdserverpb::CompactionRequest compaction;
    compaction.set_revision(revision);
    compaction.set_physical(physical);
    sink.replies.clear();
    take(v3_write(sink, V3WriteKind::kCompact, compaction));
    commit(requests.take_proposals(now));
    requests.flush();
  };
  const auto slice = [&](size_t rows) {
    ASSERT_TRUE(machine->compact_slice(rows).is_ok());
    requests.tick(*machine, now, at());
    requests.flush();
  };
  compact(5, false);
  EXPECT_EQ(sink.replies.size(), 1u) << "a mark is enough";
  compact(8, true);
  EXPECT_TRUE(sink.replies.empty());
  slice(5);  // The six rows leave the index before the first is deleted.
  slice(5);
  EXPECT_TRUE(sink.replies.empty()) << "one row is left";
  slice(5);
  ASSERT_EQ(sink.replies.size(), 1u);
  EXPECT_TRUE(std::holds_alternative<Bytes>(sink.replies[0].body));

  compact(9, true);
  take(CancelCall{{&sink, token}});
  slice(5);
  EXPECT_TRUE(sink.replies.empty()) << "its client is gone";
  compact(9, true);
  ASSERT_EQ(sink.replies.size(), 1u);
  EXPECT_EQ(std::get<Status>(sink.replies[0].body).code(), Code::kOutOfRange) << "an error waits for nothing";
}

/// A lock's queue: its key would hold up everybody for as long as the client keeps its lease.
TEST_F(RequestsTest, AKeyThatWasMadeForACallerThatIsGoneIsDeletedAgain) {
  machine->set_local(kSelf, kIncarnation);
  const auto join = [&](const std::string& key) {
    etcdserverpb::TxnRequest txn;
    txn.add_success()->mutable_request_put()->set_key(key);
    V3Write request = v3_write(sink, V3WriteKind::kTxn, txn);
    request.temporary_key = key;
    take(std::move(request));
    return requests.take_proposals(now);
  };
  const auto keys = [&] { return machine->v3().keyspace().keys(); };
  commit(join("stays"));
  EXPECT_EQ(sink.replies.size(), 1u);
  take(CancelCall{{&sink, token}});  // too late
  EXPECT_TRUE(requests.take_proposals(now).empty());

  const auto proposed = join("goes");
  take(CancelCall{{&sink, token}});
  commit(proposed);
  EXPECT_EQ(keys(), 2u);
  const auto removal = requests.take_proposals(now);
  ASSERT_EQ(removal.size(), 1u);
  commit(removal);
  EXPECT_EQ(keys(), 1u);

  // Its caller's deadline ends first.
  const auto late_one = join("too late");
  requests.expire(now + Duration::seconds(8), at());
  commit(late_one);
  commit(requests.take_proposals(now));
  EXPECT_EQ(keys(), 1u);

  // The same client came for it through another member meanwhile.
  const auto again = join("taken over");
  take(CancelCall{{&sink, token}});
  commit(again);
  const auto late = requests.take_proposals(now);
  commit(join("taken over"));
  commit(late);
  EXPECT_EQ(keys(), 2u);
}

TEST_F(RequestsTest, ARetryOfTheWriteThatFilledTheQuotaGetsItsAnswer) {
  Requests::Limits limits;
  limits.v3.quota_bytes = 3000;
  Requests small(kSelf, limits);
  small.set_incarnation(kIncarnation);
  const auto put = [&](const std::string& idempotency_key, Duration first_sent = {}) {
    etcdserverpb::PutRequest put;
    put.set_key("k" + idempotency_key);
    put.set_value(std::string(2000, 'v'));
    V3Write request = v3_write(sink, V3WriteKind::kPut, put);
    request.idempotency_key = idempotency_key;
    request.session.first_sent = first_sent;
    std::vector<Request> batch;
    batch.push_back(std::move(request));
    small.take(std::move(batch), *machine, now, {}, at());
    Effects effects;
    ASSERT_TRUE(
        machine->apply(entry_at(machine->applied().index.value() + 1, small.take_proposals(now)), effects)
            .is_ok());
    small.applied(effects, *machine, now, at());
    small.flush();
  };
  put("first");
  put("first");
  put("first", Duration::seconds(1));
  put("second");
  ASSERT_EQ(sink.replies.size(), 4u);
  for (int i = 0; i < 3; ++i) EXPECT_TRUE(std::holds_alternative<Bytes>(sink.replies[i].body)) << i;
  EXPECT_EQ(std::get<Status>(sink.replies[3].body).message(), "etcdserver: mvcc: database space exceeded");
}

/// The time is the leader's word, the keys are this member's own.
TEST_F(RequestsTest, ALeasesKeysAreAsNewAsItsTimeLeft) {
  V3Read question;
  question.call = {&sink, ++token};
  question.kind = V3Read::Kind::kLeaseTimeToLive;
  auto wanted = std::make_unique<etcdserverpb::LeaseTimeToLiveRequest>();
  wanted->set_id(7);
  wanted->set_keys(true);
  question.message = std::move(wanted);
  take(std::move(question));
  pb::LeaseQuestions asked;
  ASSERT_TRUE(asked.ParseFromString(requests.take_lease_questions(now).to_string()));
  ASSERT_EQ(asked.questions_size(), 1);
  pb::LeaseAnswers answers;
  answers.set_applied(machine->applied().index.value() + 2);
  answers.add_answers()->set_id(asked.questions(0).id());
  answers.mutable_answers(0)->set_ttl_s(30);
  requests.lease_coordinator().on_answers(Bytes(answers.SerializeAsString()), *machine, at());

  Sink other;
  const auto write = [&](V3WriteKind kind, const google::protobuf::Message& message) {
    requests.flush();
    EXPECT_TRUE(sink.replies.empty()) << "the leader is further";
    take(v3_write(other, kind, message));
    commit(requests.take_proposals(now));
  };
  etcdserverpb::LeaseGrantRequest grant;
  grant.set_id(7);
  grant.set_ttl(60);
  write(V3WriteKind::kLeaseGrant, grant);
  etcdserverpb::PutRequest put;
  put.set_key("k");
  put.set_lease(7);
  write(V3WriteKind::kPut, put);
  ASSERT_EQ(sink.replies.size(), 1u);
  etcdserverpb::LeaseTimeToLiveResponse response;
  ASSERT_TRUE(response.ParseFromString(std::get<Bytes>(sink.replies[0].body).to_string()));
  EXPECT_EQ(response.ttl(), 30);
  EXPECT_EQ(response.grantedttl(), 60);
  ASSERT_EQ(response.keys_size(), 1);
  EXPECT_EQ(response.keys(0), "k");
}

/// A range of everything must not stop the heartbeats: it is read in slices, and sees one revision.
TEST_F(RequestsTest, ALongRangeIsReadInSlicesOfOneRevision) {
  const auto put = [&](const std::string& key, const std::string& value) {
    etcdserverpb::PutRequest message;
    message.set_key(key);
    message.set_value(value);
    V3Write request;
    request.call = {&sink, ++token};
    request.kind = V3WriteKind::kPut;
    request.message = Bytes(message.SerializeAsString());
    take(std::move(request));
    commit(requests.take_proposals(now));
    sink.replies.clear();
  };
  for (int i = 0; i < 1500; ++i) put("k" + std::to_string(10000 + i), std::string(1000, 'v'));
  const auto range = [&](int64_t limit) {
    auto message = std::make_unique<etcdserverpb::RangeRequest>();
    message->set_key("k");
    message->set_range_end("l");
    message->set_limit(limit);
    V3Read read;
    read.call = {&sink, ++token};
    read.message = std::move(message);
    read.linearizable = false;
    take(std::move(read));
    requests.flush();
  };
  const auto slice = [&] {
    EXPECT_TRUE(requests.v3().run_slice(*machine, now, {}, at()).is_ok());
    requests.flush();
    return requests.v3().has_slices();
  };
  range(0);
  slice();
  EXPECT_TRUE(sink.replies.empty());
  const uint64_t first = token;
  put("k10000", "later");
  range(1400);
  EXPECT_TRUE(sink.replies.empty());
  int slices = 0;
  while (slice()) ++slices;
  EXPECT_GE(slices, 3);
  ASSERT_EQ(sink.replies.size(), 2u);
  if (sink.replies[0].token != first)
    std::swap(sink.replies[0], sink.replies[1]);  // they take turns: the shorter one may end first
  etcdserverpb::RangeResponse all, some;
  ASSERT_EQ(sink.replies[0].token, first);
  ASSERT_TRUE(all.ParseFromString(std::get<Bytes>(sink.replies[0].body).to_string()));
  EXPECT_EQ(all.count(), 1500);
  EXPECT_EQ(all.kvs_size(), 1500);
  EXPECT_FALSE(all.more());
  EXPECT_EQ(all.header().revision(), 1501);
  EXPECT_EQ(all.kvs(0).value(), std::string(1000, 'v')) << "as it was when the range began";
  ASSERT_TRUE(some.ParseFromString(std::get<Bytes>(sink.replies[1].body).to_string()));
  EXPECT_EQ(some.count(), 1500);
  EXPECT_EQ(some.kvs_size(), 1400);
  EXPECT_TRUE(some.more());
  EXPECT_EQ(some.kvs(0).value(), "later");

  sink.replies.clear();
  range(10);
  for (int i = 0; i < 4; ++i) slice();
  EXPECT_EQ(sink.replies.size(), 1u) << "keys beyond the limit are only counted";
  range(0);
  take(CancelCall{{&sink, token}});
  EXPECT_FALSE(slice());
  EXPECT_EQ(sink.replies.size(), 1u) << "its client is gone";
}

}  // namespace
}  // namespace rallypoint::server
