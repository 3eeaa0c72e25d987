// Permissions at a member that is behind: changes are applied between a request and its read index.
#include "rendezvous/methods.h"
#include "tests/server/node/requests/requests_fixture.h"
#include "tests/storage/auth/auth_changes.h"

namespace rallypoint::server {
namespace {

class AccessGateTest : public RequestsTest {
 protected:
  using Changes = auth::AuthChanges;

  void raise_version() {
    raft::Entry entry = entry_at(machine->applied().index.value() + 1, {});
    entry.payload = encode_entry({}, {}, ClusterVersion::k4);
    Effects effects;
    ASSERT_EQ(machine->apply(entry, effects), Status::ok());
  }
  void send(V3WriteKind kind, const google::protobuf::Message& message) {
    V3Write request = v3_write(admin, kind, message);
    request.call.caller = auth::Caller::kMember;
    request.secret = auth::test_secret();
    take(std::move(request));
  }
  void change(const Changes& changes) {
    send(V3WriteKind::kAuth, changes.command);
    commit(requests.take_proposals(now));
  }
  void enable() {
    raise_version();
    change(Changes()
               .add_account("root")
               .add_account("ann")
               .grant("ann", auth::Access::kReadWrite, "/a")
               .enable());
  }
  void grant_lease(int64_t id) {
    etcdserverpb::LeaseGrantRequest grant;
    grant.set_id(id);
    send(V3WriteKind::kLeaseGrant, grant);
    commit(requests.take_proposals(now));
  }
  Call ann() { return {&sink, ++token, machine->auth().policy().users.at("ann")->login}; }
  void confirm_reads() {
    now = now + Duration::millis(10);
    requests.confirm_read_batch(requests.start_read_batch(now), at().applied, now);
    requests.serve_reads(*machine, now, {}, at());
    requests.flush();
  }
  void watch(const Call& call, const std::string& key, const std::string& end = {}) {
    auto request = std::make_unique<etcdserverpb::WatchRequest>();
    request->mutable_create_request()->set_key(key);
    request->mutable_create_request()->set_range_end(end);
    take(V3WatchMessage{call, std::move(request)});
  }
  void expect_failures(size_t count, Code code) {
    requests.flush();
    EXPECT_EQ(sink.replies.size(), count);
    for (const Reply& reply : std::exchange(sink.replies, {}))
      EXPECT_EQ(std::get<Status>(reply.body).code(), code);
  }

  Sink admin;
};

TEST_F(AccessGateTest, AnAuthCommandWaitsBrieflyForClusterVersion4) {
  send(V3WriteKind::kAuth, Changes().add_user("early").command);
  now = now + AccessGate::kVersionWaitMax;
  send(V3WriteKind::kAuth, Changes().add_user("late").command);
  confirm_reads();
  ASSERT_EQ(admin.replies.size(), 1U);
  EXPECT_EQ(std::get<Status>(admin.replies[0].body).code(), Code::kFailedPrecondition);
  EXPECT_EQ(requests.writes_waiting(), 0U);
  raise_version();
  confirm_reads();
  commit(requests.take_proposals(now));
  EXPECT_NE(requests.published_policy().get()->find_user("late"), nullptr);
}

TEST_F(AccessGateTest, AWatchStreamKeepsItsOrder) {
  enable();
  const Call call = ann();
  watch(call, "/a", std::string(auth::kOpenEnd));
  watch(call, "/a");
  watch(call, "/b");
  change(Changes().grant("ann", auth::Access::kRead, "/b"));
  confirm_reads();
  std::vector<int64_t> ids;
  for (const WatchPart& part : std::get<WatchParts>(sink.replies.at(0).body).parts)
    ids.push_back(part.watch_id);
  EXPECT_EQ(ids, (std::vector<int64_t>{-1, 0, 1}));
}

TEST_F(AccessGateTest, RequestsOutsideTheLogSeeARevocationBeforeTheirReadIndex) {
  enable();
  change(Changes().grant_role("ann", "root"));
  grant_lease(7);
  v2::WriteRequest failing = put_request("/a", "v");
  failing.prev_value = "other";
  take(V2Write{ann(), failing});
  take(V2Read{ann(), {"/a"}});
  take(V3KeepAlive{ann(), 7});
  take(ChangeMember{ann()});
  take(RallyCall{ann(), rendezvous::Kind::kListJobs});
  change(Changes().delete_user("ann"));
  confirm_reads();
  expect_failures(5, Code::kUnauthenticated);
}

TEST_F(AccessGateTest, AV2WriteThatPassedTheGateIsRefusedInLogOrder) {
  enable();
  send(V3WriteKind::kAuth, Changes().delete_role("ann").command);
  take(V2Write{ann(), put_request("/a", "v")});
  commit(requests.take_proposals(now));
  expect_failures(1, Code::kPermissionDenied);
  EXPECT_EQ(value_of(*machine, "/a"), "e100");
}

TEST_F(AccessGateTest, OnlyCheckedRenewalsTakeEffectAfterEnabling) {
  raise_version();
  grant_lease(7);
  send(V3WriteKind::kAuth, Changes().add_account("root").add_account("ann").enable().command);
  take(V3KeepAlive{{&sink, ++token}, 7});
  commit(requests.take_proposals(now));
  expect_failures(1, Code::kUnavailable);

  take(V3KeepAlive{ann(), 7});
  confirm_reads();
  requests.expire(now, at());
  ASSERT_EQ(requests.writes_waiting(), 1U);
  commit(requests.take_proposals(now));
  EXPECT_TRUE(std::holds_alternative<Bytes>(sink.replies.at(0).body));
}

TEST_F(AccessGateTest, EnablingEndsAnonymousStreams) {
  take(V3Snapshot{{&sink, ++token}});
  take(V3Read{
      {&sink, ++token}, V3Read::Kind::kRangeStream, std::make_unique<etcdserverpb::RangeRequest>(), false});
  enable();
  while (requests.v3().has_slices())
    ASSERT_EQ(requests.v3().run_slice(*machine, now, {}, at()), Status::ok());
  expect_failures(2, Code::kInvalidArgument);
}

TEST_F(AccessGateTest, WaitingRequestsAreBoundedAndTimeOut) {
  enable();
  const std::string large(accounts[0].share(Pool::kWaiting) / 4, 'k');
  for (int repetition = 0; repetition < 2; ++repetition) {
    for (int i = 0; i < 11; ++i) watch(ann(), large);
    expect_failures(2, Code::kPermissionDenied);
    take(CancelCall{{&sink, token - 9}});
    now = now + Duration::seconds(60);
    requests.expire(now, at());
    expect_failures(8, Code::kUnavailable);
  }
}

}  // namespace
}  // namespace rallypoint::server
