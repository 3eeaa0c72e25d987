// The error that a put gets from its member when it fails one or two checks. Released clients decide by these
// errors whether they try again, so the order of the checks is a promise.
#include <gtest/gtest.h>

#include <set>

#include "raft/base/reason.h"
#include "tests/storage/auth/auth_changes.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

enum class Failing : uint8_t { kMemory, kRights, kOwnRoom, kDisks, kQuota, kOverload };

/// Three members with users. The put goes to a follower.
class FailingChecks {
 public:
  FailingChecks() {
    for (const auto& node : nodes_.nodes) {
      node->settings.requests.v3.quota_bytes = kQuotaBytes;
      node->restart();
    }
    EXPECT_TRUE(nodes_.settle());
    nodes_.run(Duration::seconds(1));
    member_ = &nodes_.follower();
    const auto changes = auth::AuthChanges().add_account("root").enable();
    V3Write write{{}, V3WriteKind::kAuth, Bytes(changes.command.SerializeAsString()), {}, {}};
    write.secret = auth::test_secret();
    EXPECT_EQ(result_of(member_->ask(std::move(write))), "OK");
    root_ = member_->loop->machine().auth().policy().users.at("root")->login;
  }

  std::string put_that_fails(const std::set<Failing>& checks) {
    if (checks.contains(Failing::kOverload)) flood();
    if (checks.contains(Failing::kOwnRoom)) starve();
    if (checks.contains(Failing::kDisks)) fill_disks();
    const Account account = member_->accounts[0];
    const size_t held_bytes = checks.contains(Failing::kMemory) ? 3 * account.share(Pool::kWaiting) : 0;
    const Charge held(account, Pool::kWaiting, held_bytes);
    const auth::Caller caller = checks.contains(Failing::kRights) ? auth::Caller::kAnonymous : root_;
    const uint64_t token =
        put(*member_, caller, checks.contains(Failing::kQuota) ? kQuotaBytes : 1, kTimeout);
    nodes_.step();
    // An overloaded member would also refuse the put when its time is up.
    const char* const when = member_->answered(token) ? "" : "later: ";
    return when + result_of(token);
  }

 private:
  static constexpr size_t kQuotaBytes = 20'000;
  static constexpr uint64_t kDiskBytes = 1 << 30;
  static constexpr Duration kTimeout = Duration::millis(30);

  static uint64_t write(TestNode& node, auth::Caller caller, V3WriteKind kind,
                        const google::protobuf::Message& message, Duration timeout) {
    const Call call{&node.answers, ++node.tokens, caller, node.accounts[0]};
    std::vector<Request> batch;
    batch.emplace_back(V3Write{call, kind, Bytes(message.SerializeAsString()), timeout, {}});
    node.post(std::move(batch));
    return call.token;
  }

  static uint64_t put(TestNode& node, auth::Caller caller, size_t value_bytes, Duration timeout) {
    etcdserverpb::PutRequest request;
    request.set_key("k");
    request.set_value(std::string(value_bytes, 'v'));
    return write(node, caller, V3WriteKind::kPut, request, timeout);
  }

  std::string result_of(uint64_t token) {
    EXPECT_TRUE(nodes_.run_until([&] { return member_->answered(token); }));
    const auto* error = std::get_if<Status>(&member_->answers.by_token.at(token).front().body);
    return error == nullptr ? "OK" : error->to_string() + " [" + reason_name(error->reason()) + "]";
  }

  /// The window is full, and the connection goes on although its writes fail.
  void flood() {
    nodes_.lose = [](const TestNode::Sent& sent) { return sent.type == kForwardedCommands; };
    etcdserverpb::DeleteRangeRequest large;
    large.set_key(std::string(16'000, 'k'));
    for (int i = 0; i < 600; ++i) write(*member_, root_, V3WriteKind::kDeleteRange, large, {});
    for (int i = 0; i < 20; ++i) put(*member_, root_, 1, kTimeout);
    nodes_.run(Duration::millis(60));
  }

  void starve() {
    member_->post(DiskMeasured{{kDiskBytes, 0}});
    nodes_.run(Duration::millis(100));
    put(*nodes_.leader(), root_, 1, {});
    nodes_.run(Duration::seconds(1));
  }

  void fill_disks() {
    for (const auto& node : nodes_.nodes)
      if (node.get() != member_) node->post(DiskMeasured{{kDiskBytes, 30 << 20}});
    nodes_.run(Duration::millis(90));
  }

  TestNodes nodes_{{1, 2, 3}};
  TestNode* member_ = nullptr;
  auth::Caller root_ = auth::Caller::kAnonymous;
};

TEST(RequestChecks, EachPairOfFailingChecksHasItsReleasedError) {
  using enum Failing;
  const std::string memory = "ResourceExhausted: etcdserver: too many requests [TOO_MANY_REQUESTS]";
  const std::string rights = "later: InvalidArgument: etcdserver: user name is empty [USER_EMPTY]";
  const std::string room =
      "Unavailable: rallypoint: this member waits for room on its disk; 'rallypoint status' says how much it "
      "needs [DISK_FULL]";
  const std::string space = "ResourceExhausted: etcdserver: mvcc: database space exceeded [NO_SPACE]";
  const std::string overload = "ResourceExhausted: etcdserver: too many requests [OVERLOADED]";
  // The refusal of rights waits for a read index, which a member without room cannot apply.
  const std::string timeout = "later: Unavailable: etcdserver: request timed out []";
  // A member without room takes no writes, so it cannot be overloaded too.
  const std::vector<std::pair<std::set<Failing>, std::string>> table = {
      {{}, "later: OK"},
      {{kMemory}, memory},
      {{kMemory, kRights}, memory},
      {{kMemory, kOwnRoom}, memory},
      {{kMemory, kDisks}, memory},
      {{kMemory, kQuota}, memory},
      {{kMemory, kOverload}, memory},
      {{kRights}, rights},
      {{kRights, kOwnRoom}, timeout},
      {{kRights, kDisks}, rights},
      {{kRights, kQuota}, rights},
      {{kRights, kOverload}, rights},
      {{kOwnRoom}, room},
      {{kOwnRoom, kDisks}, room},
      {{kOwnRoom, kQuota}, room},
      {{kDisks}, space},
      {{kDisks, kQuota}, space},
      {{kDisks, kOverload}, space},
      {{kQuota}, space},
      {{kQuota, kOverload}, space},
      {{kOverload}, "later: " + overload},
  };
  for (const auto& [checks, error] : table)
    EXPECT_EQ(FailingChecks().put_that_fails(checks), error) << testing::PrintToString(checks);
}

}  // namespace
}  // namespace rallypoint::server
