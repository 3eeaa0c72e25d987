// Permissions as the state machine checks them. The state is loaded from its rows after every entry.
#include "server/state/access_rules.h"

#include <google/protobuf/text_format.h>

#include "rendezvous/methods.h"
#include "rendezvous/store.pb.h"
#include "tests/server/state/support.h"
#include "tests/storage/auth/auth_changes.h"

namespace rallypoint::server {
namespace {

class Permissions : public testing::Test {
 protected:
  using Caller = auth::Caller;
  using Changes = auth::AuthChanges;
  using Kind = rendezvous::Kind;
  static constexpr Code kAllowed = Code::kOk;
  static constexpr Code kDenied = Code::kPermissionDenied;

  Permissions() {
    using enum auth::Access;
    apply({registration(NodeId(1), 9)});
    apply({}, ClusterVersion::k4);
    Changes changes;
    changes.add_account("root").add_account("ann").add_account("bob").enable();
    changes.grant("ann", kReadWrite, "a", "c").grant("ann", kRead, "r").grant("ann", kWrite, "w");
    changes.grant("ann", kReadWrite, "/d/", "/d0")
        .grant("bob", kReadWrite, "/d")
        .grant("bob", kReadWrite, "/f");
    changes.grant("ann", kReadWrite, "/rallypoint/jobs/a", "/rallypoint/jobs/b");
    changes.grant("bob", kReadWrite, "b").grant("bob", kRead, "/rallypoint/jobs/a1");
    EXPECT_EQ(change(changes), Status::ok());
  }

  Effects apply(const std::vector<Bytes>& commands, ClusterVersion raise_to = ClusterVersion::k1) {
    Effects effects;
    EXPECT_EQ(machine_->apply({Term(1), Index(++index_), raft::EntryKind::kCommand,
                               encode_entry({now_, 0}, commands, raise_to)},
                              effects),
              Status::ok());
    EXPECT_EQ(machine_->write_batch(), Status::ok());
    const uint64_t digest = machine_->digest();
    machine_ = open_machine(engine_);
    EXPECT_EQ(machine_->digest(), digest);
    return effects;
  }

  mvcc::Outcome submit(Caller caller, pb::Command command) {
    command.set_node(1);
    command.set_incarnation(1);
    command.set_sequence(index_);
    command.set_caller(static_cast<uint64_t>(caller));
    const auto outcome = apply({Bytes(command.SerializeAsString())}).answers.at(0).outcome;
    if (const auto* answer = std::get_if<service::Answer>(&outcome)) return {answer->status, {}};
    return std::holds_alternative<mvcc::Outcome>(outcome) ? std::get<mvcc::Outcome>(outcome)
                                                          : mvcc::Outcome();
  }

  template <class Message>
  static std::string encode(const std::string& text) {
    Message message;
    EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &message));
    return message.SerializeAsString();
  }

  mvcc::Outcome write(Caller caller, V3WriteKind kind, const std::string& request,
                      const std::string& key = {}) {
    pb::Command command;
    command.mutable_v3_write()->set_kind(static_cast<uint32_t>(kind));
    command.mutable_v3_write()->set_request(request);
    command.mutable_v3_write()->set_idempotency_key(key);
    command.mutable_v3_write()->set_secret(auth::test_secret());
    return submit(caller, command);
  }
  Status change(const Changes& changes) {
    return write(Caller::kMember, V3WriteKind::kAuth, changes.command.SerializeAsString()).status;
  }
  Code put(Caller caller, const std::string& text, const std::string& key = {}) {
    return write(caller, V3WriteKind::kPut, encode<etcdserverpb::PutRequest>(text), key).status.code();
  }
  Code grant_lease(Caller caller) {
    return write(caller, V3WriteKind::kLeaseGrant, encode<etcdserverpb::LeaseGrantRequest>("ID: 7 TTL: 100"))
        .status.code();
  }
  template <class Message>
  Code call(Caller caller, Kind kind, const std::string& text) {
    pb::Command command;
    command.mutable_rally_write()->set_kind(static_cast<uint32_t>(kind));
    command.mutable_rally_write()->set_request(encode<Message>(text));
    return submit(caller, command).status.code();
  }
  Code join(Caller caller, const std::string& run) {
    return call<v1::JoinRequest>(
        caller, Kind::kJoin,
        "run: '" + run + "' node {name: 'n' incarnation: 1 local_world_size: 1} config {min_nodes: 1}");
  }
  Caller run_token(Caller caller, const std::string& run) {
    v1::TokenResponse response;
    response.ParseFromString(
        write(caller, V3WriteKind::kRunToken, encode<v1::TokenRequest>("run: '" + run + "'")).response);
    return Caller{response.id()};
  }
  void pass(Duration time) {
    now_ = now_ + time;
    apply({});
  }
  [[nodiscard]] Caller login(const std::string& name) const {
    return machine_->auth().policy().users.at(name)->login;
  }
  [[nodiscard]] bool is_valid(Caller caller) const {
    return !machine_->auth().policy().signing_key(caller).empty();
  }

  std::shared_ptr<storage::Engine> engine_ = std::make_shared<storage::MemoryEngine>();
  std::unique_ptr<StateMachine> machine_ = open_machine(engine_);
  uint64_t index_ = 0;
  Instant now_{1'000'000};
};

TEST_F(Permissions, CoverEveryPartOfATransactionAtEveryDepth) {
  const std::pair<std::string, Code> cases[] = {
      {"compare {key: 'r'}", kAllowed},
      {"compare {key: 'w'}", kDenied},
      {"compare {key: 'r' range_end: 's'}", kDenied},
      {"success {request_put {key: 'w'}}", kAllowed},
      {"success {request_put {key: 'w' prev_kv: true}}", kDenied},
      {"failure {request_put {key: 'r'}}", kDenied},
      {"success {request_range {key: 'a' range_end: 'c'}}", kAllowed},
      {"success {request_range {key: 'a' range_end: '\\0'}}", kDenied},
      {"success {request_delete_range {key: 'w'}}", kAllowed},
      {"success {request_delete_range {key: 'w' prev_kv: true}}", kDenied},
      {"success {request_delete_range {key: 'a' range_end: 'c\\0'}}", kDenied},
      {"success {request_put {key: 'a' lease: 7}}", kDenied},
  };
  grant_lease(login("bob"));
  for (const auto& [flat, code] : cases)
    for (const std::string& text : {flat, "failure {request_txn {success {request_txn {" + flat + "}}}}"})
      EXPECT_EQ(write(login("ann"), V3WriteKind::kTxn, encode<etcdserverpb::TxnRequest>(text)).status.code(),
                code)
          << text;
}

TEST_F(Permissions, OtherWritesNeedRoot) {
  using enum V3WriteKind;
  for (const V3WriteKind kind : {kCompact, kAlarm, kDowngrade, kAuth, V3WriteKind{99}}) {
    EXPECT_EQ(write(login("ann"), kind, "").status.code(), kDenied);
    EXPECT_EQ(write(Caller::kAnonymous, kind, "").status.message(), "etcdserver: user name is empty");
    EXPECT_NE(write(login("root"), kind, "").status.code(), kDenied);
  }
}

TEST_F(Permissions, BadChangesGetEtcdsErrors) {
  Changes without_permission;
  without_permission.next().mutable_role_grant_permission()->set_name("ann");
  const std::pair<Changes, std::string> cases[] = {
      {Changes().delete_user("root"), "invalid auth management"},
      {Changes().delete_role("root"), "invalid auth management"},
      {Changes().revoke_role("root", "root"), "invalid auth management"},
      {Changes().disable().delete_user("root").enable(), "root user does not exist"},
      {Changes().disable().delete_role("root").enable(), "root user does not have root role"},
      {Changes().grant("ann", auth::Access{9}, "k"), "invalid auth management"},
      {Changes().add_user(""), "user name is empty"},
      {without_permission, "permission not given"},
  };
  for (const auto& [changes, text] : cases) EXPECT_EQ(change(changes).message(), "etcdserver: " + text);
  EXPECT_EQ(change(Changes().add_role(std::string(40'000, 'x'))).code(), Code::kInvalidArgument);
}

TEST_F(Permissions, ALoginEndsWithItsPasswordOrUser) {
  for (const Changes& changes : {Changes().change_password("ann"),
                                 Changes().delete_user("ann").add_user("ann").grant_role("ann", "ann")}) {
    const Caller old = login("ann");
    ASSERT_EQ(change(changes), Status::ok());
    EXPECT_EQ(put(old, "key: 'a'"), Code::kUnauthenticated);
    EXPECT_EQ(put(login("ann"), "key: 'a'"), kAllowed);
  }
}

TEST_F(Permissions, ALeaseBelongsToItsOwnerAndThenToTheWritersOfItsKeys) {
  const std::string revoke = encode<etcdserverpb::LeaseRevokeRequest>("ID: 7");
  ASSERT_EQ(grant_lease(login("ann")), kAllowed);
  EXPECT_EQ(put(login("bob"), "key: 'b' lease: 7"), kDenied);
  EXPECT_EQ(put(login("ann"), "key: 'b' lease: 7"), kAllowed);
  EXPECT_EQ(put(login("bob"), "key: 'b' lease: 7"), kAllowed);
  EXPECT_EQ(put(login("ann"), "key: 'w' lease: 7"), kAllowed);
  etcdserverpb::LeaseTimeToLiveRequest ttl;
  ttl.set_id(7);
  ttl.set_keys(true);
  EXPECT_EQ(AccessRules(*machine_, login("ann")).check(ttl).code(), kDenied);
  EXPECT_EQ(write(login("bob"), V3WriteKind::kLeaseRevoke, revoke).status.code(), kDenied);
  EXPECT_EQ(write(login("ann"), V3WriteKind::kLeaseRevoke, revoke).status.code(), kAllowed);
}

TEST_F(Permissions, AKeptAnswerGoesOnlyToItsUserAndARefusalIsNotKept) {
  EXPECT_EQ(put(Caller::kBadToken, "key: 'b'", "once"), Code::kUnauthenticated);
  EXPECT_EQ(put(login("ann"), "key: 'b'", "once"), kAllowed);
  EXPECT_EQ(put(login("bob"), "key: 'b'", "once"), Code::kInvalidArgument);
  ASSERT_EQ(change(Changes().change_password("ann")), Status::ok());
  EXPECT_EQ(put(login("ann"), "key: 'b'", "once"), kAllowed);
  ASSERT_EQ(change(Changes().delete_role("ann")), Status::ok());
  EXPECT_EQ(put(login("ann"), "key: 'b'", "once"), kDenied);
  EXPECT_EQ(machine_->v3().keyspace().revision(), 2);
}

TEST_F(Permissions, AV2DirectoryNeedsItsWholePrefix) {
  const auto set = [&](const std::string& user, const std::string& path) {
    pb::Command command;
    to_proto(put_request(path, "v", 5), *command.mutable_v2_write());
    return submit(login(user), command).status.code();
  };
  EXPECT_EQ(set("ann", "/d/x"), kAllowed);
  EXPECT_EQ(set("ann", "/dx"), kDenied);
  EXPECT_EQ(set("bob", "/f"), kAllowed);
  EXPECT_EQ(set("bob", "/d"), kDenied);
  EXPECT_EQ(AccessRules(*machine_, login("ann")).check(v2::ReadRequest{"/d"}).code(), kAllowed);
  EXPECT_EQ(AccessRules(*machine_, login("ann")).check(v2::ReadRequest{"/"}).code(), kDenied);
  EXPECT_EQ(AccessRules(*machine_, login("bob")).check(v2::ReadRequest{"/d"}).code(), kDenied);
  EXPECT_EQ(AccessRules(*machine_, login("bob")).check(v2::WatchRequest{"/f", true}).code(), kDenied);
}

TEST_F(Permissions, EveryRequestOfRallypointV1NamesItsRunInField1) {
  for (const auto* file : {v1::Run::descriptor()->file(), v1::Job::descriptor()->file(),
                           v1::StoreRequest::descriptor()->file()}) {
    for (int i = 0; i < file->service(0)->method_count(); ++i) {
      const auto* request = file->service(0)->method(i)->input_type();
      const std::string field(request->FindFieldByNumber(1)->name());
      const bool is_filtered = request->name() == "ListJobsRequest" || request->name() == "ListStoresRequest";
      EXPECT_TRUE(field == "run" || field == "job" || is_filtered) << request->name();
    }
  }
}

TEST_F(Permissions, AReaderOfAJobChangesNothing) {
  EXPECT_EQ(join(login("bob"), "a1"), kDenied);
  EXPECT_FALSE(is_valid(run_token(login("bob"), "a1")));
  const AccessRules bob(*machine_, login("bob"));
  const auto watch = [&](const std::string& request) {
    return bob.check_rally(Kind::kWatch, request).code();
  };
  EXPECT_EQ(watch(encode<v1::WatchRequest>("run: 'a1'")), kAllowed);
  EXPECT_EQ(watch(encode<v1::WatchRequest>("run: 'a1' node: 'n'")), kDenied);
  EXPECT_EQ(watch(encode<v1::WatchRequest>("run: 'a1'") + encode<v1::WatchRequest>("run: 'a2'")), kDenied);
  EXPECT_EQ(
      bob.check_rally(Kind::kStoreCall, encode<v1::StoreRequest>("run: 'a1' operation: STORE_GET")).code(),
      kAllowed);
  EXPECT_EQ(
      bob.check_rally(Kind::kStoreCall, encode<v1::StoreRequest>("run: 'a1' operation: STORE_QUEUE_POP"))
          .code(),
      kDenied);
}

TEST_F(Permissions, ARunTokenIsForItsRunOnlyAndEndsWithIt) {
  const Caller token = run_token(login("root"), "a1");
  EXPECT_EQ(run_token(login("root"), "a1"), token);
  EXPECT_EQ(join(token, "a1"), kAllowed);
  EXPECT_EQ(join(token, "a2"), kDenied);
  EXPECT_EQ(put(token, "key: '/rallypoint/jobs/a1'"), kDenied);
  EXPECT_EQ(grant_lease(token), kDenied);
  EXPECT_EQ(write(token, V3WriteKind::kAuth, "").status.code(), kDenied);
  ASSERT_EQ(change(Changes().change_password("root")), Status::ok());
  pass(auth::AuthStore::kPendingFor);
  EXPECT_EQ(call<v1::CloseRequest>(token, Kind::kClose, "run: 'a1'"), kAllowed);
  EXPECT_EQ(call<v1::ReopenRequest>(token, Kind::kReopen, "run: 'a1'"), kDenied);
  EXPECT_EQ(run_token(token, "a1"), token);
  EXPECT_EQ(machine_->next_deadline(), now_ + auth::AuthStore::kEndingFor);
  pass(auth::AuthStore::kEndingFor);
  EXPECT_FALSE(is_valid(token));
}

TEST_F(Permissions, ARunTokenDoesNotReachTheNextLaunchOrOutliveItsUser) {
  ASSERT_EQ(join(login("ann"), "a1"), kAllowed);
  const Caller first = run_token(login("ann"), "a1");
  ASSERT_EQ(call<v1::CloseRequest>(first, Kind::kClose, "run: 'a1'"), kAllowed);
  const Caller second = run_token(login("ann"), "a1");
  EXPECT_EQ(call<v1::ReopenRequest>(second, Kind::kReopen, "run: 'a1'"), kAllowed);
  EXPECT_FALSE(is_valid(first));
  const Caller unused = run_token(login("ann"), "a2");
  ASSERT_EQ(change(Changes().change_password("ann").delete_role("ann")), Status::ok());
  EXPECT_FALSE(is_valid(unused));
  EXPECT_EQ(join(second, "a1"), kDenied);
  ASSERT_EQ(change(Changes().delete_user("ann").add_user("ann")), Status::ok());
  EXPECT_FALSE(is_valid(second));
}

TEST_F(Permissions, FromVersion5OnATokenEndsWithAJobThatNeverRan) {
  const auto cancel_queued = [&](const std::string& job) {
    EXPECT_EQ(call<v1::SubmitRequest>(login("ann"), Kind::kSubmit, "job: '" + job + "'"), kAllowed);
    const Caller token = run_token(login("ann"), job);
    pass(Duration::seconds(1));
    EXPECT_EQ(call<v1::MoveRequest>(login("ann"), Kind::kMoveJob, "job: '" + job + "' to: JOB_CANCELLED"),
              kAllowed);
    return token;
  };
  const Caller of_old_rule = cancel_queued("a1");
  const Caller migrated = cancel_queued("a2");
  const Caller for_next_launch = run_token(login("root"), "a2");
  EXPECT_EQ(join(of_old_rule, "a1"), kAllowed);
  apply({}, ClusterVersion::k5);
  const Caller of_new_rule = cancel_queued("a3");
  EXPECT_EQ(join(migrated, "a2"), kDenied);
  EXPECT_EQ(join(of_new_rule, "a3"), kDenied);
  pass(auth::AuthStore::kEndingFor);
  EXPECT_FALSE(is_valid(migrated) || is_valid(of_new_rule));
  EXPECT_EQ(join(for_next_launch, "a2"), kAllowed);
}

TEST_F(Permissions, TheNewRulesForChangesBeginWithVersion5) {
  const Caller token = run_token(login("ann"), "a1");
  Changes revoke;
  revoke.next().mutable_revoke_run_tokens()->set_run("a1");
  const auto set_first_password = [&](const std::string& user) {
    Changes changes;
    changes.change_password(user)
        .command.mutable_changes(0)
        ->mutable_user_change_password()
        ->set_hashedpassword("hash");
    return change(changes).code();
  };
  // It was planned while the role could write the key, which it cannot any more.
  const auto may_write_after_late_grant = [&](const std::string& key) {
    Changes changes;
    changes.grant("bob", auth::Access::kReadWrite, key).command.mutable_changes(0)->set_granted_bits(1);
    EXPECT_EQ(change(changes), Status::ok());
    return put(login("bob"), "key: '" + key + "'") == kAllowed;
  };
  EXPECT_EQ(change(revoke).code(), Code::kInvalidArgument);
  EXPECT_EQ(set_first_password("bob"), kAllowed);
  EXPECT_TRUE(may_write_after_late_grant("x"));
  apply({}, ClusterVersion::k5);
  EXPECT_TRUE(is_valid(token));
  EXPECT_EQ(change(revoke), Status::ok());
  EXPECT_FALSE(is_valid(token));
  EXPECT_EQ(set_first_password("ann"), Code::kFailedPrecondition);
  EXPECT_FALSE(may_write_after_late_grant("y"));
}

TEST_F(Permissions, ADowngradeNeedsAuthenticationOffAndKeepsTheUsers) {
  const std::string downgrade = encode<etcdserverpb::DowngradeRequest>("action: ENABLE version: '3.0'");
  ASSERT_EQ(grant_lease(login("ann")), kAllowed);
  const Instant ends = now_ + Duration::seconds(100);
  EXPECT_EQ(write(login("root"), V3WriteKind::kDowngrade, downgrade).status.code(),
            Code::kFailedPrecondition);
  ASSERT_EQ(change(Changes().disable()), Status::ok());
  EXPECT_EQ(write(Caller::kAnonymous, V3WriteKind::kDowngrade, downgrade).status, Status::ok());
  pass(Duration::seconds(10));
  EXPECT_FALSE(change(Changes().enable()).is_ok());
  apply({}, ClusterVersion::k4);
  const auto lease = machine_->v3().lessor().find(7).value_or(lease::Lessor::Info());
  EXPECT_EQ(lease.owner, 0U);  // older releases refuse a row that has one
  EXPECT_EQ(lease.ends, ends);
  EXPECT_EQ(change(Changes().enable()), Status::ok());
  EXPECT_EQ(put(login("bob"), "key: 'a'"), kDenied);
}

}  // namespace
}  // namespace rallypoint::server
