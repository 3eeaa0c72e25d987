// server/clients/auth/admission.h on a member that does not have the cluster's users yet.
#include "server/clients/auth/admission.h"

#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

class JoiningBackend final : public Backend {
 public:
  void submit(std::vector<Request>&& /*requests*/) override {}
  [[nodiscard]] ClusterView cluster_view() const override { return {}; }
  [[nodiscard]] uint64_t cluster_id() const override { return 1; }
  [[nodiscard]] std::shared_ptr<const auth::Policy> auth_policy() const override { return policy; }
  [[nodiscard]] uint64_t auth_serial() const override { return policy ? policy->serial : 0; }
  [[nodiscard]] bool is_catching_up() const override { return joining; }

  std::shared_ptr<auth::Policy> policy;
  bool joining = true;
};

class CertifiedRequester final : public Requester {
 public:
  [[nodiscard]] const ClientPeer& peer() const override { return client; }
  void submit(Request&& /*request*/) override {}

  ClientPeer client;
};

class JoiningAdmission : public testing::Test {
 protected:
  Admission admission_of(std::string_view credentials, Permission permission = Permission::kKeys) {
    return {authenticator_, backend_, requester_, permission, credentials};
  }
  /// Returns the code of the decision after the barrier has ended with `barrier`.
  static std::optional<Code> decide(Admission admission, const Status& barrier) {
    admission.begin({});
    Reply reply;
    reply.body = barrier;
    const std::optional<Status> decision = admission.on_reply(reply);
    return decision ? std::optional(decision->code()) : std::nullopt;
  }

  Authenticator authenticator_{1, Duration::seconds(300), std::nullopt, 4};
  JoiningBackend backend_;
  CertifiedRequester requester_;
};

TEST_F(JoiningAdmission, OnlyRequestsWithCredentialsWait) {
  EXPECT_TRUE(admission_of("").try_at_once());
  EXPECT_FALSE(admission_of("token").try_at_once());
  EXPECT_FALSE(admission_of("Basic YTpi").try_at_once());
  requester_.client.common_name = "root";
  EXPECT_FALSE(admission_of("").try_at_once());
  EXPECT_TRUE(admission_of("", Permission::kAuthenticated).try_at_once()) << "as for the status";
  backend_.joining = false;
  EXPECT_TRUE(admission_of("").try_at_once());
}

TEST_F(JoiningAdmission, TheClientIsSentElsewhereIfTheMemberCannotCatchUp) {
  EXPECT_EQ(decide(admission_of("token"), Status(Code::kDeadlineExceeded, "late")), Code::kUnavailable);
  EXPECT_EQ(decide(admission_of("token"), Status::ok()), Code::kOk) << "the cluster has no users";
}

TEST_F(JoiningAdmission, TheUsersThatHaveArrivedDecide) {
  requester_.client.common_name = "stranger";
  backend_.policy = std::make_shared<auth::Policy>();
  backend_.policy->serial = 1;
  backend_.policy->enabled = true;
  EXPECT_EQ(decide(admission_of(""), Status::ok()), Code::kPermissionDenied);
}

}  // namespace
}  // namespace rallypoint::server
