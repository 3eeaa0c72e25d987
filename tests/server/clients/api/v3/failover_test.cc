// What each kind of client gets from a member that is not current, through the real port.
#include "server/clients/api/v3/failover.h"

#include <gmock/gmock.h>

#include <thread>

#include "raft/base/reason.h"
#include "server/clients/api/v3/services.h"
#include "server/common/protocol/errors.h"
#include "storage/etcd_api/lock.pb.h"
#include "tests/support/http2_fixture.h"

namespace rallypoint::server {
namespace {

class FailoverTest : public Http2Test {
 protected:
  static constexpr const char* kRepeatText = "there is no connection available";

  void SetUp() override {
    limits.tick = HttpLimits::Millis(10);
    start();
    client_.emplace(server->port());
    ASSERT_TRUE(client_->greet());
  }
  void stall() { backend.service = ServiceState{Freshness::kStalled, /*sends_away=*/true}; }
  /// Returns the text of the call's error, which must be Unavailable.
  std::string error_of(int32_t stream) {
    const RawH2Client::Stream& answer = client_->wait(stream);
    EXPECT_EQ(answer.status(), static_cast<int>(Code::kUnavailable));
    return answer.text();
  }
  int32_t open_stream(std::string_view path, const std::string& message,
                      const std::vector<h2::Field>& headers) {
    const int32_t stream = client_->open(path, headers);
    client_->write(stream, message);
    return stream;
  }
  /// Like gRPC with one endpoint, this repeats the watch once if the member resets it.
  int32_t open_watch(const std::vector<h2::Field>& headers) {
    const auto open = [&] { return open_stream(kWatchPath, watch().SerializeAsString(), headers); };
    const int32_t stream = open();
    client_->wait(client_->call("/no.Service/Method", put()));  // A reset comes before this answer.
    return client_->streams[stream].reset == uint32_t{NGHTTP2_REFUSED_STREAM} ? open() : stream;
  }
  void refuse_overlapping_reads(int rounds) {
    for (int i = 0; i < rounds; ++i) {
      const int32_t first = client_->call(kRangePath, range(), go_);
      error_of(client_->call(kRangePath, range(), go_));
      error_of(first);
    }
  }
  int32_t renew(const std::vector<h2::Field>& headers) {
    etcdserverpb::LeaseKeepAliveRequest renewal;
    renewal.set_id(7);
    return open_stream(kKeepAlivePath, renewal.SerializeAsString(), headers);
  }

  const std::vector<h2::Field> go_{{"client-api-version", "3.7"}};
  const std::vector<h2::Field> own_{{"rallypoint-movable", "1"}};
  std::optional<RawH2Client> client_;
};

TEST_F(FailoverTest, NewCallsAreRefusedBeforeTheyReachTheNode) {
  stall();
  EXPECT_EQ(error_of(client_->call(kPutPath, put(), go_)), kRepeatText);
  EXPECT_THAT(error_of(client_->call(kRangePath, range(), go_)), testing::HasSubstr("not current"));
  EXPECT_THAT(error_of(open_watch(go_)), testing::HasSubstr("not current"));
  EXPECT_EQ(client_->wait(client_->call(kPutPath, put(), own_)).field(kReasonTrailer), "NOT_CURRENT");
  EXPECT_TRUE(backend.idle());
}

TEST_F(FailoverTest, OtherClientsAndCallsAboutTheMemberGoOn) {
  stall();
  client_->call(kPutPath, put());
  EXPECT_TRUE(backend.next<V3Write>());
  etcdserverpb::RangeRequest serializable = range();
  serializable.set_serializable(true);
  client_->call(kRangePath, serializable, go_);
  EXPECT_TRUE(backend.next<V3Read>());
  client_->call("/etcdserverpb.Maintenance/Status", etcdserverpb::StatusRequest(), go_);
  EXPECT_TRUE(backend.next<V3Read>());
  client_->call("/etcdserverpb.Maintenance/Defragment", etcdserverpb::DefragmentRequest(), go_);
  EXPECT_TRUE(backend.next<V3Defragment>());
  client_->call("/etcdserverpb.Maintenance/Snapshot", etcdserverpb::SnapshotRequest(), go_);
  EXPECT_TRUE(backend.next<V3Snapshot>());
}

TEST_F(FailoverTest, AStreamThatTheGoClientDoesNotRepeatWaits) {
  stall();
  client_->call(kRangeStreamPath, range(), go_);
  EXPECT_TRUE(backend.next<V3Read>());
  EXPECT_THAT(error_of(client_->call(kRangeStreamPath, range(), own_)), testing::HasSubstr("not current"));
}

TEST_F(FailoverTest, AProposedWriteWaitsForItsAnswer) {
  const int32_t write = client_->call(kPutPath, put(), go_);
  ASSERT_TRUE(backend.next<V3Write>());
  stall();
  const auto withdrawal = backend.next<CancelCall>();
  ASSERT_TRUE(withdrawal && withdrawal->only_if_unproposed);
  // Each of these reads ends at its second tick, and the write is still open after all of them.
  for (int i = 0; i < 5; ++i) {
    backend.service = ServiceState();
    const int32_t read = client_->call(kRangePath, range(), go_);
    ASSERT_TRUE(backend.next<V3Read>());
    stall();
    ASSERT_EQ(error_of(read), kRepeatText);
    ASSERT_TRUE(backend.next<CancelCall>());
  }
  answer(withdrawal->call, etcdserverpb::PutResponse());
  EXPECT_EQ(client_->wait(write).status(), static_cast<int>(Code::kOk));
}

TEST_F(FailoverTest, AWriteThatTheNodeWithdrawsIsRepeated) {
  const int32_t write = client_->call(kPutPath, put(), {go_.front(), {"grpc-timeout", "60S"}});
  ASSERT_TRUE(backend.next<V3Write>());
  stall();
  const auto withdrawal = backend.next<CancelCall>();
  ASSERT_TRUE(withdrawal && withdrawal->only_if_unproposed);
  answer(withdrawal->call, not_current_error(Freshness::kStalled));
  EXPECT_EQ(error_of(write), kRepeatText);
}

TEST_F(FailoverTest, OurClientIsServedIfItHasTriedTheOtherMembers) {
  stall();
  client_->call(kPutPath, put(), {{"rallypoint-movable", "returned"}});
  EXPECT_TRUE(backend.next<V3Write>());
}

TEST_F(FailoverTest, AWaitingReadIsEnded) {
  const int32_t read = client_->call(kRangePath, range(), go_);
  ASSERT_TRUE(backend.next<V3Read>());
  stall();
  EXPECT_EQ(error_of(read), kRepeatText);
  EXPECT_TRUE(backend.next<CancelCall>());
}

TEST_F(FailoverTest, AReadWithADeadlineKeepsItsPlaceAtAMemberThatIsBehind) {
  const int32_t read = client_->call(kRangePath, range(), {go_.front(), {"grpc-timeout", "60S"}});
  const auto asked = backend.next<V3Read>();
  const int32_t without_deadline = client_->call(kRangePath, range(), go_);
  ASSERT_TRUE(asked && backend.next<V3Read>());
  backend.service = ServiceState{Freshness::kBehind, /*sends_away=*/true};
  EXPECT_EQ(error_of(without_deadline), kRepeatText);
  answer(asked->call, etcdserverpb::RangeResponse());
  EXPECT_EQ(client_->wait(read).status(), static_cast<int>(Code::kOk));
}

TEST_F(FailoverTest, OnlyWatchesThatResumeSilentlyAreSentAway) {
  open_watch({});
  ASSERT_TRUE(backend.next<V3WatchMessage>());
  open_watch(go_);
  const auto movable = backend.next<V3WatchMessage>();
  ASSERT_TRUE(movable);
  stall();
  const auto flow = backend.next<V3WatchFlow>();
  ASSERT_TRUE(flow && flow->sends_away);
  EXPECT_EQ(flow->call.token, movable->call.token);
  ASSERT_TRUE(client_->alive());
  EXPECT_TRUE(backend.idle());
}

TEST_F(FailoverTest, AWatchThatKeepsReturningIsServedAndSoIsItsConnection) {
  stall();
  for (uint32_t i = 0; i < ReturningCalls::kReturnsMin; ++i) error_of(open_watch(go_));
  open_watch(go_);
  EXPECT_TRUE(backend.next<V3WatchMessage>());
  EXPECT_EQ(error_of(client_->call(kPutPath, put(), go_)), kRepeatText) << "a stalled member cannot answer";
  backend.service = ServiceState{Freshness::kBehind, /*sends_away=*/true};
  client_->call(kPutPath, put(), {go_.front(), {"grpc-timeout", "60S"}});
  EXPECT_TRUE(backend.next<V3Write>());
}

TEST_F(FailoverTest, AReadThatHasReturnedAndTimedOutIsNotRefusedAgain) {
  stall();
  const std::jthread node([this](const std::stop_token& stop) {
    for (; !stop.stop_requested(); std::this_thread::sleep_for(std::chrono::milliseconds(1)))
      if (const auto read = backend.idle() ? std::nullopt : backend.next<V3Read>())
        answer(read->call, v3::kTimeout);
  });
  const auto times_out = [this] {
    std::this_thread::sleep_for(std::chrono::milliseconds(25));  // The Go client pauses so long.
    return error_of(client_->call(kRangePath, range(), go_)) == v3::kTimeout.text;
  };
  // A busy machine can stretch a pause, after which the count of returns begins anew.
  int in_a_row = 0;
  for (int i = 0; i < 100 && in_a_row < 2; ++i) in_a_row = times_out() ? in_a_row + 1 : 0;
  EXPECT_EQ(in_a_row, 2);
}

TEST_F(FailoverTest, AHeldCallIsServedAsSoonAsTheMemberHasRecovered) {
  stall();
  refuse_overlapping_reads(7);
  client_->call(kRangePath, range(), go_);
  ASSERT_TRUE(client_->alive());
  std::this_thread::sleep_for(std::chrono::milliseconds(300));
  EXPECT_TRUE(backend.idle());
  const auto recovered_at = std::chrono::steady_clock::now();
  backend.service = ServiceState();
  EXPECT_TRUE(backend.next<V3Read>());
  EXPECT_LT(std::chrono::steady_clock::now() - recovered_at, std::chrono::seconds(8)) << "the hold has 10 s";
}

TEST_F(FailoverTest, AMemberThatIsBehindServesEqualCallsThatKeepReturning) {
  backend.service = ServiceState{Freshness::kBehind, /*sends_away=*/true};
  refuse_overlapping_reads(5);
  for (int i = 0; i < 2 && backend.idle(); ++i) {
    client_->call(kRangePath, range(), go_);
    std::this_thread::sleep_for(std::chrono::milliseconds(500));
  }
  EXPECT_TRUE(backend.next<V3Read>());
}

TEST_F(FailoverTest, TheRevisionsOfALockShowThatAnotherMemberServes) {
  RpcTable methods;
  register_v3_services(methods, {});
  const RpcMethod& read = *methods.find(kRangePath);
  etcdserverpb::RangeRequest predecessor = range();
  predecessor.set_max_create_revision(7);
  EXPECT_EQ(v3::revision_named_in(read, predecessor.SerializeAsString()), 7);
  EXPECT_EQ(v3::revision_named_in(read, range().SerializeAsString()), 0);
  etcdserverpb::WatchRequest deletion = watch();
  deletion.mutable_create_request()->set_start_revision(9);
  EXPECT_EQ(v3::revision_named_in(*methods.find(kWatchPath), deletion.SerializeAsString()), 9);
}

TEST_F(FailoverTest, TheTriesMustLastAsLongAsWithoutRefusals) {
  RpcTable methods;
  register_v3_services(methods, {});
  const auto seconds = [&](std::string_view path, int64_t left) {
    return v3::patience_of_go_client(*methods.find(path), Duration::seconds(left), Duration::seconds(7)).us /
           1'000'000;
  };
  EXPECT_EQ(seconds(kPutPath, 0), 7);
  EXPECT_EQ(seconds(kRangePath, 0), 700);
  EXPECT_EQ(seconds("/etcdserverpb.Lease/LeaseGrant", 0), 700);
  EXPECT_EQ(seconds(kPutPath, 60), 60);
}

TEST_F(FailoverTest, AMemberWithoutDataHoldsATryForLongOnlyIfOthersMayHoldItToo) {
  ReturningCalls::Try call{.refusals = 20, .hold = Duration::seconds(15)};
  const auto millis = [&](int64_t seconds_left, bool has_leader) {
    return v3::hold_without_data(call, Duration::seconds(seconds_left), has_leader).us / 1000;
  };
  EXPECT_EQ(millis(0, /*has_leader=*/false), 15'000);
  EXPECT_EQ(millis(0, /*has_leader=*/true), 25);
  EXPECT_EQ(millis(10, /*has_leader=*/true), 100);
  EXPECT_EQ(millis(600, /*has_leader=*/true), 250);
  call.returns = ReturningCalls::kReturnsMin;
  EXPECT_EQ(millis(0, /*has_leader=*/false), 25) << "the only endpoint";
}

TEST_F(FailoverTest, AClientThatRequiresALeaderHearsThatThereIsNone) {
  backend.lose_leader();
  backend.service = ServiceState{Freshness::kNoContact, /*sends_away=*/true, /*has_leader=*/false};
  EXPECT_EQ(error_of(client_->call(kPutPath, put(), {go_.front(), {"hasleader", "true"}})),
            "etcdserver: no leader");
}

TEST_F(FailoverTest, AMemberThatHasClosedItsNodeForLackOfRoomDoesNotDenyTheLeader) {
  backend.lose_leader();
  backend.service = ServiceState{Freshness::kNoRoom, /*sends_away=*/true, /*has_leader=*/false};
  for (uint32_t i = 0; i < ReturningCalls::kReturnsMin + 2; ++i)
    EXPECT_THAT(error_of(open_watch({go_.front(), {"hasleader", "true"}})), testing::HasSubstr("room"));
  EXPECT_EQ(error_of(open_watch({{"hasleader", "true"}})), "etcdserver: no leader");
}

TEST_F(FailoverTest, RenewalsLeaveAMemberWithoutALeader) {
  const std::vector<h2::Field> headers{go_.front(), {"hasleader", "true"}};
  const int32_t stream = renew(headers);
  ASSERT_TRUE(backend.next<V3KeepAlive>());
  backend.service = ServiceState{Freshness::kNoContact, /*sends_away=*/true, /*has_leader=*/false};
  EXPECT_THAT(error_of(stream), testing::HasSubstr("not current"));

  backend.lose_leader();
  EXPECT_EQ(error_of(renew(headers)), "etcdserver: no leader");
}

TEST_F(FailoverTest, OnlyAWatchOfTheGoClientIsResetAndItsRetryHearsTheReason) {
  stall();
  const std::string request = watch().SerializeAsString();
  EXPECT_THAT(error_of(open_stream(kWatchPath, request, own_)), testing::HasSubstr("not current"));
  EXPECT_EQ(client_->wait(open_stream(kWatchPath, request, go_)).reset, uint32_t{NGHTTP2_REFUSED_STREAM});
  EXPECT_THAT(error_of(open_stream(kWatchPath, request, go_)), testing::HasSubstr("not current"));
  EXPECT_TRUE(backend.idle());
}

TEST_F(FailoverTest, AClientWhoseRenewalsKeepFailingMustConnectAgainAndIsGreetedLate) {
  stall();
  auto last_failed_at = std::chrono::steady_clock::now();
  for (int i = 0; i < 10'000 && !client_->goaway; ++i) {
    const auto sent_at = std::chrono::steady_clock::now();
    if (client_->wait(renew(go_)).text().contains("not current")) last_failed_at = sent_at;
  }
  ASSERT_EQ(client_->goaway, uint32_t{NGHTTP2_NO_ERROR});
  client_.emplace(server->port());
  ASSERT_TRUE(client_->greet() && client_->receive());
  EXPECT_GT(std::chrono::steady_clock::now() - last_failed_at, std::chrono::seconds(1));
}

TEST_F(FailoverTest, AnUnansweredRenewalEndsItsStreamAfterItHasReachedTheNode) {
  stall();
  const int32_t stream = renew(go_);
  const auto asked = backend.next<V3KeepAlive>();
  EXPECT_TRUE(asked && asked->may_be_relayed);
  EXPECT_THAT(error_of(stream), testing::HasSubstr("not current"));
}

TEST_F(FailoverTest, AWaiterThatIsSentAwayKeepsItsKey) {
  v3lockpb::LockRequest lock;
  lock.set_name("lock");
  lock.set_lease(7);
  const int32_t stream = client_->call("/v3lockpb.Lock/Lock", lock, own_);
  const auto join = backend.next<V3Write>();
  ASSERT_TRUE(join);
  etcdserverpb::TxnResponse joined;
  joined.set_succeeded(true);
  joined.mutable_header()->set_revision(9);
  joined.add_responses();
  joined.add_responses()->mutable_response_range()->add_kvs()->set_create_revision(3);
  answer(join->call, joined);
  ASSERT_TRUE(backend.next<V3Read>());
  stall();
  EXPECT_THAT(error_of(stream), testing::HasSubstr("not current"));
  EXPECT_TRUE(backend.next<CancelCall>());
  ASSERT_TRUE(client_->alive());
  EXPECT_TRUE(backend.idle()) << "a write would delete the key";
}

}  // namespace
}  // namespace rallypoint::server
