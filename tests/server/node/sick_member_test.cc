// One follower of three is alive, but does not apply the log in time.
#include <gmock/gmock.h>

#include "raft/base/reason.h"
#include "rendezvous/methods.h"
#include "rendezvous/rendezvous.pb.h"
#include "tests/storage/auth/auth_changes.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

class SickMemberTest : public testing::Test {
 protected:
  static constexpr int64_t kLease = 7;

  void SetUp() override {
    ASSERT_TRUE(nodes_.settle());
    nodes_.run(Duration::seconds(1));
    sick_ = &nodes_.follower();
  }

  /// The leader gets a write every 100 ms.
  void run_with_writes(Duration time) {
    for (const Instant end = nodes_.clock.now + time; nodes_.clock.now < end;) {
      nodes_.leader()->put("/k", "v");
      for (int i = 0; i < 100; ++i) step();
    }
  }
  /// While the member trails, its entries take four times as long as they are apart.
  void step() {
    std::erase_if(nodes_.leader()->out, [&](const TestNode::Sent& sent) {
      if (!trails_ || !is_write_to(sent, sick_->id)) return false;
      on_link_.push_back(*sent.message);
      return true;
    });
    if (++steps_ % 400 == 0 && !on_link_.empty()) {
      sick_->post(std::vector<raft::Message>{on_link_.front()});
      on_link_.pop_front();
    }
    nodes_.step();
  }

  const Reply& await(TestNode& node, uint64_t token) {
    EXPECT_TRUE(nodes_.run_until([&] { return node.answered(token); }));
    return node.answers.by_token.at(token).front();
  }
  void write(V3WriteKind kind, const google::protobuf::Message& message) {
    V3Write request{{}, kind, Bytes(message.SerializeAsString()), {}, {}};
    request.secret = auth::test_secret();
    EXPECT_TRUE(std::holds_alternative<Bytes>(await(*sick_, sick_->ask(std::move(request))).body));
  }
  void grant_lease() {
    etcdserverpb::LeaseGrantRequest grant;
    grant.set_id(kLease);
    grant.set_ttl(10);
    write(V3WriteKind::kLeaseGrant, grant);
  }
  /// Returns the TTL, or the error.
  std::string renew() {
    const Reply& reply = await(*sick_, sick_->ask(V3KeepAlive{{}, kLease, /*may_be_relayed=*/true}));
    if (const auto* error = std::get_if<Status>(&reply.body)) return error->message();
    etcdserverpb::LeaseKeepAliveResponse response;
    EXPECT_TRUE(response.ParseFromString(std::get<Bytes>(reply.body).to_string()));
    EXPECT_EQ(response.header().member_id(), sick_->id.value());
    return std::to_string(response.ttl());
  }
  [[nodiscard]] ServiceState state() const { return sick_->loop->service_state(); }

  TestNodes nodes_{{1, 2, 3}};
  TestNode* sick_ = nullptr;
  bool trails_ = false;
  std::deque<raft::Message> on_link_;
  uint64_t steps_ = 0;
};

TEST_F(SickMemberTest, ATrailingFollowerEndsTheHeartbeatOfAnAgentWithoutAnotherMember) {
  v1::JoinRequest join;
  join.set_run("job");
  join.mutable_node()->set_name("n1");
  join.mutable_node()->set_incarnation(7);
  join.mutable_node()->set_local_world_size(1);
  join.mutable_config()->set_min_nodes(1);
  join.mutable_config()->set_max_nodes(1);
  const uint64_t joining =
      sick_->ask(RallyCall{{}, rendezvous::Kind::kJoin, Bytes(join.SerializeAsString()), true, {}});
  v1::JoinResponse seat;
  ASSERT_TRUE(seat.ParseFromString(std::get<Bytes>(await(*sick_, joining).body).to_string()));
  v1::WatchRequest watch;
  watch.set_run("job");
  watch.set_round(seat.round().number());
  watch.set_seen(seat.serial());
  watch.set_node("n1");
  watch.set_incarnation(7);
  const uint64_t heartbeat =
      sick_->ask(RallyCall{{}, rendezvous::Kind::kWatch, Bytes(watch.SerializeAsString()), false, {}});
  run_with_writes(Duration::seconds(3));
  ASSERT_FALSE(sick_->answered(heartbeat));

  trails_ = true;
  run_with_writes(Duration::seconds(6));
  EXPECT_EQ(state(), (ServiceState{Freshness::kBehind, true}));
  EXPECT_THAT(sick_->answer(heartbeat), testing::HasSubstr("this member is behind the others"));
  EXPECT_TRUE(nodes_.leader()->loop->service_state().is_current());
}

TEST_F(SickMemberTest, TheLeaderAnswersTheRenewalsOfAMemberWhoseDiskStalls) {
  grant_lease();
  sick_->disk_holds = true;
  for (int i = 0; i < 5; ++i) {
    run_with_writes(Duration::seconds(3));
    ASSERT_EQ(state(), (ServiceState{Freshness::kStalled, true}));
    EXPECT_EQ(renew(), "10");
  }
  EXPECT_TRUE(nodes_.leader()->loop->machine().v3().lessor().exists(kLease));
  run_with_writes(Duration::seconds(12));
  EXPECT_EQ(renew(), "0") << "this member still has the lease in its state";
}

TEST_F(SickMemberTest, ARelayedRenewalNeedsThePermissionsOfItsClient) {
  grant_lease();
  sick_->disk_holds = true;
  V3Write enable{{},
                 V3WriteKind::kAuth,
                 Bytes(auth::AuthChanges().add_account("root").enable().command.SerializeAsString()),
                 {},
                 {}};
  enable.secret = auth::test_secret();
  nodes_.leader()->ask(std::move(enable));
  nodes_.run(Duration::seconds(3));
  EXPECT_EQ(renew(), "etcdserver: user name is empty");
}

TEST_F(SickMemberTest, AFollowerWithoutRoomSendsClientsAwayButRenewsTheirLeases) {
  grant_lease();
  sick_->post(DiskMeasured{{1 << 30, 0}});
  run_with_writes(Duration::seconds(1));
  EXPECT_EQ(state(), (ServiceState{Freshness::kNoRoom, true}));
  EXPECT_EQ(renew(), "10");
}

TEST_F(SickMemberTest, OnlyAWriteThatNoLeaderWasGivenIsWithdrawn) {
  etcdserverpb::PutRequest request;
  request.set_key("k");
  const auto put = [&] {
    return sick_->ask(V3Write{{}, V3WriteKind::kPut, Bytes(request.SerializeAsString()), {}, {}});
  };
  sick_->cut_off = true;
  const uint64_t forwarded = put();
  nodes_.run(Duration::seconds(1));
  const uint64_t held = put();
  nodes_.run(Duration::seconds(2));
  std::vector<Request> batch;
  for (const uint64_t token : {forwarded, held})
    batch.emplace_back(CancelCall{.call = {&sick_->answers, token}, .only_if_unproposed = true});
  sick_->post(std::move(batch));
  EXPECT_EQ(std::get<Status>(await(*sick_, held).body).reason(), Reason::kNotCurrent);
  sick_->cut_off = false;
  EXPECT_TRUE(std::holds_alternative<Bytes>(await(*sick_, forwarded).body));
  nodes_.run(Duration::seconds(1));
  EXPECT_EQ(sick_->loop->machine().v3().keyspace().revision(), 2);
}

TEST_F(SickMemberTest, TheAlarmNospaceLeavesAMemberCurrent) {
  etcdserverpb::AlarmRequest alarm;
  alarm.set_action(etcdserverpb::AlarmRequest::ACTIVATE);
  alarm.set_alarm(etcdserverpb::NOSPACE);
  alarm.set_memberid(sick_->id.value());
  write(V3WriteKind::kAlarm, alarm);
  nodes_.run(Duration::seconds(5));
  EXPECT_EQ(state(), ServiceState());
}

TEST_F(SickMemberTest, AQuietWatcherLearnsWhereToResumeBeforeItIsSentAway) {
  auto request = std::make_unique<etcdserverpb::WatchRequest>();
  request->mutable_create_request()->set_key("quiet");
  const uint64_t stream = sick_->ask(V3WatchMessage{{}, std::move(request)});
  etcdserverpb::PutRequest put;
  put.set_key("other");
  write(V3WriteKind::kPut, put);
  std::vector<Request> batch;
  batch.emplace_back(V3WatchFlow{.call = {&sick_->answers, stream}, .sends_away = true});
  sick_->post(std::move(batch));
  nodes_.step();

  const std::vector<Reply>& replies = sick_->answers.by_token.at(stream);
  ASSERT_EQ(replies.size(), 3U);
  etcdserverpb::WatchResponse note;
  ASSERT_TRUE(note.ParseFromString(std::get<WatchParts>(replies[1].body).parts.at(0).response.to_string()));
  EXPECT_EQ(note.header().revision(), 2);
  EXPECT_EQ(std::get<Status>(replies[2].body).reason(), Reason::kNotCurrent);
}

}  // namespace
}  // namespace rallypoint::server
