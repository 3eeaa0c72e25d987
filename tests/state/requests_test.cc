#include "server/requests/requests.h"

#include <malloc.h>

#include "tests/state/support.h"

namespace rallypoint::server {
namespace {

const NodeId kSelf(1);
constexpr uint64_t kIncarnation = 1;

/// A net loop's mailbox that only remembers.
class Sink final : public ReplySink {
 public:
  void deliver(std::vector<Reply>&& batch) override {
    ++batches;
    for (Reply& reply : batch) replies.push_back(std::move(reply));
  }
  std::vector<Reply> replies;
  int batches = 0;
};

class RequestsTest : public testing::Test {
 protected:
  RequestsTest() {
    Effects effects;
    EXPECT_TRUE(machine->apply(entry_at(1, {registration(kSelf, 9)}), effects).is_ok());
    requests.set_incarnation(kIncarnation);
  }
  RaftPosition at() const { return {machine->applied().index, Term(1)}; }
  void take(Request request) {
    std::vector<Request> batch;
    batch.push_back(std::move(request));
    requests.take(std::move(batch), *machine, now, {}, at());
  }
  /// As the v3 services send it; `to` hears the answer.
  V3Write v3_write(Sink& to, V3WriteKind kind, const google::protobuf::Message& message) {
    V3Write request;
    request.call = {&to, ++token};
    request.kind = kind;
    request.message = Bytes(message.SerializeAsString());
    return request;
  }
  uint64_t write(const v2::WriteRequest& request) {
    take(V2Write{{&sink, ++token}, request});
    return token;
  }
  /// What a leader would do with them: one entry, applied here.
  void commit(const std::vector<Bytes>& commands) {
    Effects effects;
    ASSERT_TRUE(machine->apply(entry_at(machine->applied().index.value() + 1, commands), effects).is_ok());
    requests.applied(effects, *machine, now, at());
    requests.flush();
  }

  std::unique_ptr<StateMachine> machine = open_machine(std::make_shared<storage::MemoryEngine>());
  Requests requests{kSelf, {}};
  Sink sink;
  Instant now{1'000'000};
  uint64_t token = 0;
};

TEST_F(RequestsTest, AWriteIsAnsweredWhenItIsApplied) {
  const uint64_t call = write(put_request("/k", "v"));
  const auto commands = requests.take_proposals(now);
  ASSERT_EQ(commands.size(), 1u);
  requests.flush();
  EXPECT_TRUE(sink.replies.empty());
  commit(commands);
  ASSERT_EQ(sink.replies.size(), 1u);
  EXPECT_EQ(sink.replies[0].token, call);
  EXPECT_TRUE(sink.replies[0].final);
  EXPECT_EQ(std::get<v2::EventPtr>(sink.replies[0].body)->action, v2::Action::kSet);
  EXPECT_EQ(requests.writes_waiting(), 0u);
}

TEST_F(RequestsTest, BeforeTheRegistrationNothingIsProposed) {
  Requests fresh(kSelf, {});
  std::vector<Request> batch;
  batch.push_back(V2Write{{&sink, 1}, put_request("/k", "v")});
  fresh.take(std::move(batch), *machine, now, {}, at());
  EXPECT_TRUE(fresh.take_proposals(now).empty());
  fresh.set_incarnation(kIncarnation);
  EXPECT_EQ(fresh.take_proposals(now).size(), 1u);
}

TEST_F(RequestsTest, ProposedAgainAfterALeaderChangeItIsAppliedAndAnsweredOnce) {
  write(put_request("/k", "v"));
  const auto first = requests.take_proposals(now);
  requests.propose_again();
  const auto again = requests.take_proposals(now);
  ASSERT_EQ(again, first);
  commit(first);
  commit(again);
  EXPECT_EQ(sink.replies.size(), 1u);
}

TEST_F(RequestsTest, ALostProposalIsTriedAgainAfterAWhile) {
  write(put_request("/k", "v"));
  const auto first = requests.take_proposals(now);
  const auto is_logged = [](uint64_t) { return false; };
  requests.proposals().retry(now + Duration::millis(900), Duration::seconds(1), is_logged);
  EXPECT_TRUE(requests.take_proposals(now).empty());
  requests.proposals().retry(now + Duration::millis(1100), Duration::seconds(1), is_logged);
  EXPECT_EQ(requests.take_proposals(now), first);
}

TEST_F(RequestsTest, ACallersOwnDeadlineEndsItsRequestJustBefore) {
  V3Write write;
  write.call = {&sink, 1};
  write.kind = V3WriteKind::kPut;
  write.timeout = Duration::millis(300);
  take(std::move(write));
  V3Read read;
  read.call = {&sink, 2};
  read.message = std::make_unique<etcdserverpb::RangeRequest>();
  read.timeout = Duration::millis(400);
  take(std::move(read));
  take(V3KeepAlive{{&sink, 3}, 7});  // as long as the node itself waits: 7 s
  requests.take_proposals(now);
  const auto ended_at = [&](int milliseconds) {
    requests.expire(now + Duration::millis(milliseconds), at());
    requests.flush();
    return sink.replies.size();
  };
  EXPECT_EQ(ended_at(239), 0u);
  EXPECT_EQ(ended_at(241), 1u);
  EXPECT_EQ(std::get<Status>(sink.replies[0].body).message(), "etcdserver: request timed out");
  EXPECT_EQ(std::get<Status>(sink.replies[0].body).code(), Code::kOutcomeUnknown) << "it was proposed";
  EXPECT_EQ(ended_at(319), 1u);
  EXPECT_EQ(ended_at(321), 2u);
  EXPECT_EQ(std::get<Status>(sink.replies[1].body).code(), Code::kUnavailable);
  EXPECT_EQ(ended_at(6999), 2u);
  EXPECT_EQ(ended_at(7001), 3u);
  EXPECT_EQ(requests.writes_waiting(), 0u);
}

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
    ASSERT_TRUE(machine->apply(entry_at(machine->applied().index.value() + 1, small.take_proposals(now)), effects).is_ok());
    small.applied(effects, *machine, now, at());
    small.flush();
  };
  put("first");
  put("first");
  put("sent before, perhaps executed", Duration::seconds(1));
  put("second");
  ASSERT_EQ(sink.replies.size(), 4u);
  for (int i = 0; i < 3; ++i) EXPECT_TRUE(std::holds_alternative<Bytes>(sink.replies[i].body)) << i;
  EXPECT_EQ(std::get<Status>(sink.replies[3].body).message(), "etcdserver: mvcc: database space exceeded");
}

/// Without a majority, and with callers that wait for an hour.
TEST_F(RequestsTest, NoMoreWritesWaitThanMemoryHasRoomFor) {
  const Bytes large(std::string(16 << 20, 'v'));
  size_t taken = 0;
  for (; sink.replies.empty() && taken < 100; ++taken) {
    V3Write request;
    request.call = {&sink, ++token};
    request.message = large;
    request.timeout = Duration::seconds(3600);
    take(std::move(request));
    requests.flush();
  }
  EXPECT_EQ(taken, 17u) << "256 MiB, and the one that was refused";
  ASSERT_EQ(sink.replies.size(), 1u);
  EXPECT_EQ(std::get<Status>(sink.replies[0].body), Status::resource_exhausted("etcdserver: too many requests"));
  write(put_request("/k", "v"));
  requests.flush();
  EXPECT_EQ(sink.replies.size(), 2u);
  requests.expire(now + Duration::seconds(3600), at());
  write(put_request("/k", "v"));
  EXPECT_EQ(requests.writes_waiting(), 1u);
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
  if (sink.replies[0].token != first) std::swap(sink.replies[0], sink.replies[1]);  // they take turns: the shorter one may end first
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

TEST_F(RequestsTest, ALosingCompareIsConfirmedByAReadAndCostsNoEntry) {
  write(put_request("/k", "v"));
  commit(requests.take_proposals(now));
  v2::WriteRequest compare = put_request("/k", "w");
  compare.prev_value = "other";
  write(compare);
  EXPECT_TRUE(requests.take_proposals(now).empty());
  const uint64_t read = requests.take_read(now);
  ASSERT_NE(read, 0u);
  requests.read_confirmed(read, machine->applied().index);
  requests.serve_reads(*machine, now, {}, at());
  requests.flush();
  ASSERT_EQ(sink.replies.size(), 2u);
  EXPECT_EQ(std::get<v2::Error>(sink.replies[1].body).code, 101);
  EXPECT_TRUE(requests.take_proposals(now).empty());
}

TEST_F(RequestsTest, ACompareThatWouldWinByTheReadIndexIsProposed) {
  v2::WriteRequest compare = put_request("/k", "w");
  compare.prev_value = "v";
  write(compare);  // the key is not there yet on this member
  const uint64_t read = requests.take_read(now);
  requests.read_confirmed(read, machine->applied().index + 1);
  requests.serve_reads(*machine, now, {}, at());
  EXPECT_TRUE(requests.take_proposals(now).empty()) << "the read index has not been reached";
  Effects effects;
  ASSERT_TRUE(machine->apply(entry_at(2, {registration(NodeId(2), 5), write_command(NodeId(2), 2, 1, put_request("/k", "v"))}), effects).is_ok());
  requests.serve_reads(*machine, now, {}, at());
  const auto commands = requests.take_proposals(now);
  ASSERT_EQ(commands.size(), 1u);
  commit(commands);
  EXPECT_EQ(value_of(*machine, "/k"), "w");
}

TEST_F(RequestsTest, ReadsOfOneDrainShareARoundAndWaitForItsIndex) {
  for (uint64_t i = 1; i <= 3; ++i) take(V2Read{{&sink, i}, {"/none", false, false}, true});
  const uint64_t read = requests.take_read(now);
  EXPECT_EQ(requests.take_read(now), 0u);
  requests.read_confirmed(read, machine->applied().index + 1);
  requests.serve_reads(*machine, now, {}, at());
  requests.flush();
  EXPECT_TRUE(sink.replies.empty());
  commit({});
  requests.serve_reads(*machine, now, {}, at());
  requests.flush();
  EXPECT_EQ(sink.replies.size(), 3u);
  EXPECT_EQ(sink.batches, 1);
}

TEST_F(RequestsTest, AFailedRoundIsAskedAgainUnderANewId) {
  take(V2Read{{&sink, 1}, {"/none", false, false}, true});
  const uint64_t first = requests.take_read(now);
  requests.read_failed(first);
  const uint64_t second = requests.take_read(now);
  EXPECT_NE(second, 0u);
  EXPECT_NE(second, first);
  requests.read_confirmed(first, Index(1));  // late: belongs to nobody
  requests.serve_reads(*machine, now, {}, at());
  requests.flush();
  EXPECT_TRUE(sink.replies.empty());
}

TEST_F(RequestsTest, ALocalReadIsAnsweredAtOnce) {
  take(V2Read{{&sink, 1}, {"/none", false, false}, false});
  requests.flush();
  ASSERT_EQ(sink.replies.size(), 1u);
  EXPECT_EQ(std::get<v2::Error>(sink.replies[0].body).code, 100);
}

TEST_F(RequestsTest, TimeOutsSayWhetherTheWriteMayHaveBeenExecuted) {
  write(put_request("/proposed", "v"));
  (void)requests.take_proposals(now);
  write(put_request("/waiting", "v"));
  take(V2Read{{&sink, ++token}, {"/k", false, false}, true});
  requests.tick(*machine, now + Duration::seconds(26), at());
  requests.flush();
  ASSERT_EQ(sink.replies.size(), 3u);
  EXPECT_EQ(std::get<Status>(sink.replies[0].body).code(), Code::kOutcomeUnknown);
  EXPECT_EQ(std::get<Status>(sink.replies[1].body).code(), Code::kUnavailable);
  EXPECT_EQ(std::get<Status>(sink.replies[2].body).code(), Code::kUnavailable);
}

TEST_F(RequestsTest, AWatchIsRegisteredFirstAndEndsWithItsEvent) {
  take(V2Watch{{&sink, 1}, {"/k", false, false, 0}});
  take(V2Watch{{&sink, 2}, {"/k", false, false, 0}});
  requests.flush();
  ASSERT_EQ(sink.replies.size(), 2u);
  EXPECT_TRUE(sink.replies[0].registered);
  EXPECT_FALSE(sink.replies[0].final);
  write(put_request("/k", "v"));
  commit(requests.take_proposals(now));
  ASSERT_EQ(sink.replies.size(), 5u);
  EXPECT_EQ(requests.watchers(), 0u);
  EXPECT_FALSE(sink.replies[3].encoded.empty()) << "encoded once for both";
  EXPECT_EQ(sink.replies[3].encoded.data(), sink.replies[4].encoded.data());
}

TEST_F(RequestsTest, ACancelledWatchGetsNothing) {
  take(V2Watch{{&sink, 1}, {"/k", false, false, 0}});
  take(CancelWatch{{&sink, 1}});
  take(CancelWatch{{&sink, 42}});
  EXPECT_EQ(requests.watchers(), 0u);
}

TEST_F(RequestsTest, AnInstalledSnapshotEndsWatchesAndLeavesCoveredWritesUnknown) {
  take(V2Watch{{&sink, 1}, {"/k", false, false, 0}});
  write(put_request("/covered", "v"));
  const auto covered = requests.take_proposals(now);
  write(put_request("/open", "v"));
  (void)requests.take_proposals(now);
  Effects unseen;  // applied by others; here it comes with a snapshot
  ASSERT_TRUE(machine->apply(entry_at(2, covered), unseen).is_ok());
  requests.state_replaced(*machine, now, at());
  requests.flush();
  ASSERT_EQ(sink.replies.size(), 3u);
  EXPECT_EQ(std::get<v2::Error>(sink.replies[1].body).code, 400);
  EXPECT_EQ(std::get<Status>(sink.replies[2].body).code(), Code::kOutcomeUnknown);
  EXPECT_EQ(requests.writes_waiting(), 1u);
}

TEST_F(RequestsTest, WritesThatTimedOutBehindAnOpenOneLeaveNothing) {
  Proposals& proposals = requests.proposals();
  proposals.add({}, Proposals::Kind::kInternal, "open", now + Duration::seconds(3600));
  const size_t before = mallinfo2().uordblks;
  for (int i = 0; i < 5000; ++i) {
    proposals.add({}, Proposals::Kind::kInternal, "late", now);
    requests.expire(now + Duration::millis(1), at());
  }
  EXPECT_LT(mallinfo2().uordblks, before + 20'000);
  EXPECT_EQ(requests.take_proposals(now).size(), 1u);
}

}  // namespace
}  // namespace rallypoint::server
