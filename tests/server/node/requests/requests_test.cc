// The steps that all APIs share, mostly shown with v2 calls.
#include <malloc.h>

#include "raft/base/reason.h"
#include "rendezvous/methods.h"
#include "tests/server/node/requests/requests_fixture.h"

namespace rallypoint::server {
namespace {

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
  requests.leader_changed();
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

/// Without a majority, and with callers that wait for an hour.
TEST_F(RequestsTest, NoMoreWritesWaitThanMemoryHasRoomFor) {
  const Bytes large(std::string(16 << 20, 'v'));
  size_t taken = 0;
  for (; sink.replies.empty() && taken < 100; ++taken) {
    V3Write request;
    request.call = {&sink, ++token};
    request.message = large;
    ++connection;
    request.timeout = Duration::seconds(3600);
    take(std::move(request));
    requests.flush();
  }
  EXPECT_EQ(taken, 7u) << "96 MiB, and the one that was refused";
  ASSERT_EQ(sink.replies.size(), 1u);
  EXPECT_EQ(std::get<Status>(sink.replies[0].body),
            Status::resource_exhausted("etcdserver: too many requests"));
  const std::string below_bulk(3 << 10, 'v');
  for (taken = 0; sink.replies.size() == 1 && taken < 20000; ++taken) {
    connection = 100 + taken % 2;
    write(put_request("/k", below_bulk));
    requests.flush();
  }
  EXPECT_NEAR(static_cast<double>(taken * below_bulk.size()), 30 << 20, 2 << 20) << "the reserve for small writes";
  connection = 200;
  write(put_request("/k", "v"));
  requests.flush();
  EXPECT_EQ(sink.replies.size(), 2u) << "a connection that holds little always passes";
  requests.expire(now + Duration::seconds(3600), at());
  EXPECT_EQ(accounts.pools->used(Pool::kWaiting), 0u);
  write(put_request("/k", "v"));
  EXPECT_EQ(requests.writes_waiting(), 1u);
}

TEST_F(RequestsTest, EachApiRefusesWithTheErrorThatItsClientsExpect) {
  requests.proposals().set_time(now);
  write(put_request("/k", "v"));
  commit(requests.take_proposals(now));
  sink.replies.clear();
  for (int i = 0; i < 3; ++i) write(put_request("/k", std::string(ProposalWindow::kSizeMax, 'v')));
  constexpr Duration kTimeout = Duration::millis(100);
  take(V3Write{{&sink, ++token}, V3WriteKind::kPut, {}, kTimeout, ""});
  take(V3Write{{&sink, ++token}, V3WriteKind::kPut, {}, kTimeout, "key"});
  take(RallyCall{{&sink, ++token}, rendezvous::Kind::kSetParam, {}, true, kTimeout});
  take(RallyCall{{&sink, ++token}, rendezvous::Kind::kLeave, {}, true, {}});
  EXPECT_EQ(requests.take_proposals(now).size(), 2U) << "one large write, and that of the agent";
  requests.expire(now + kTimeout, at());
  requests.flush();
  ASSERT_EQ(sink.replies.size(), 3U);
  EXPECT_EQ(std::get<Status>(sink.replies[0].body), Status::of(Reason::kTooManyRequests));
  EXPECT_EQ(std::get<Status>(sink.replies[1].body), Status::unavailable("etcdserver: too many requests"));
  EXPECT_EQ(std::get<Status>(sink.replies[2].body).code(), Code::kUnavailable);
  EXPECT_EQ(std::get<Status>(sink.replies[2].body).reason(), Reason::kOverloaded);
}

TEST_F(RequestsTest, ALosingCompareIsConfirmedByAReadAndCostsNoEntry) {
  write(put_request("/k", "v"));
  commit(requests.take_proposals(now));
  v2::WriteRequest compare = put_request("/k", "w");
  compare.prev_value = "other";
  write(compare);
  EXPECT_TRUE(requests.take_proposals(now).empty());
  const uint64_t read = requests.start_read_batch(now);
  ASSERT_NE(read, 0u);
  requests.confirm_read_batch(read, machine->applied().index, now);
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
  const uint64_t read = requests.start_read_batch(now);
  requests.confirm_read_batch(read, machine->applied().index + 1, now);
  requests.serve_reads(*machine, now, {}, at());
  EXPECT_TRUE(requests.take_proposals(now).empty()) << "the read index has not been reached";
  Effects effects;
  ASSERT_TRUE(machine
                  ->apply(entry_at(2, {registration(NodeId(2), 5),
                                       write_command(NodeId(2), 2, 1, put_request("/k", "v"))}),
                          effects)
                  .is_ok());
  requests.serve_reads(*machine, now, {}, at());
  const auto commands = requests.take_proposals(now);
  ASSERT_EQ(commands.size(), 1u);
  commit(commands);
  EXPECT_EQ(value_of(*machine, "/k"), "w");
}

TEST_F(RequestsTest, ReadsOfOneTurnShareABatchAndWaitForItsIndex) {
  for (uint64_t i = 1; i <= 3; ++i) take(V2Read{{&sink, i}, {"/none", false, false}, true});
  const uint64_t read = requests.start_read_batch(now);
  EXPECT_EQ(requests.start_read_batch(now), 0u);
  requests.confirm_read_batch(read, machine->applied().index + 1, now);
  requests.serve_reads(*machine, now, {}, at());
  requests.flush();
  EXPECT_TRUE(sink.replies.empty());
  commit({});
  requests.serve_reads(*machine, now, {}, at());
  requests.flush();
  EXPECT_EQ(sink.replies.size(), 3u);
  EXPECT_EQ(sink.batches, 1);
}

TEST_F(RequestsTest, AFailedBatchIsAskedAgainUnderANewId) {
  take(V2Read{{&sink, 1}, {"/none", false, false}, true});
  const uint64_t first = requests.start_read_batch(now);
  requests.retry_read_batch(first);
  const uint64_t second = requests.start_read_batch(now);
  EXPECT_NE(second, 0u);
  EXPECT_NE(second, first);
  requests.confirm_read_batch(first, Index(1), now);  // late: belongs to nobody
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

size_t allocated_bytes() {
#if __GLIBC_PREREQ(2, 33)
  return mallinfo2().uordblks;
#else
  return static_cast<unsigned>(mallinfo().uordblks);
#endif
}

TEST_F(RequestsTest, WritesThatTimedOutBehindAnOpenOneLeaveNothing) {
  Proposals& proposals = requests.proposals();
  proposals.add({}, Proposals::Kind::kInternal, "open", now + Duration::seconds(3600));
  const size_t before = allocated_bytes();
  for (int i = 0; i < 5000; ++i) {
    proposals.add({}, Proposals::Kind::kInternal, "late", now);
    requests.expire(now + Duration::millis(1), at());
  }
  EXPECT_LT(allocated_bytes(), before + 20'000);
  EXPECT_EQ(requests.take_proposals(now).size(), 1u);
}

}  // namespace
}  // namespace rallypoint::server
