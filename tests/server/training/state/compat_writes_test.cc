// From cluster version 7 on, the writes of a member with --compat=0.2 get the rules of that release.
#include <google/protobuf/text_format.h>

#include "tests/server/training/state/store_lifetime_support.h"

namespace rallypoint::server {
namespace {

class CompatWrites : public StoreLifetime {
 protected:
  void SetUp() override { change_version(ClusterVersion::k7); }

  template <class Request>
  Status call(Kind kind, const std::string& fields) {
    Request request;
    EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString("run: 'job' " + fields, &request));
    return apply(kind, request).status;
  }
  const v1::Run& row() { return state->runs().find("job")->row(); }
  /// Only the joins carry the mark.
  void launch(bool is_marked) {
    has_compat_0_2 = is_marked;
    for (const std::string node : {"a", "b", "c"})
      ASSERT_EQ(call<v1::JoinRequest>(Kind::kJoin, "config { min_nodes: 3 max_nodes: 3 } node { name: '" +
                                                       node + "' incarnation: 7 local_world_size: 1 }"),
                Status::ok());
    has_compat_0_2 = false;
    write("result");
  }
  /// Node c says nothing, so a deadline makes the cause final.
  void finish_too_early() {
    leave("job", /*finished=*/true);
    ASSERT_EQ(
        call<v1::FailRequest>(Kind::kFail, "node: 'b' round: 1 failure { rank: 1 is_consequence: true }"),
        Status::ok());
    ASSERT_NE(row().cause_final_us(), 0);
    advance(Instant{row().cause_final_us()} - now);
  }
  void start_afresh(ClusterVersion at) {
    state = std::make_unique<RallyState>();
    state->set_version(version = at);
    ASSERT_EQ(state->load(storage::MemoryEngine()), Status::ok());
    now = Instant{1'000'000};
  }
};

TEST_F(CompatWrites, AnUnmarkedRunClosesAndLeavesItsKeys) {
  launch(/*is_marked=*/false);
  finish_too_early();
  EXPECT_EQ(row().state(), v1::CLOSED);
  EXPECT_EQ(keys(), "result");
}

TEST_F(CompatWrites, TheMarkHoldsAtDeadlinesAndAfterARestart) {
  launch(/*is_marked=*/true);
  write("kept", "job", /*keep=*/true);
  restart();
  finish_too_early();
  EXPECT_EQ(row().state(), v1::FORMING);
  for (const char* node : {"node: 'b'", "node: 'c'"})
    ASSERT_EQ(call<v1::LeaveRequest>(Kind::kLeave, node), Status::ok());
  advance(Duration::millis(row().config().abandon_ms()));
  EXPECT_EQ(row().state(), v1::CLOSED);
  EXPECT_EQ(keys(), "kept");
}

TEST_F(CompatWrites, AJobWithoutARunLeavesNoKeys) {
  submit();
  write("input");
  has_compat_0_2 = true;
  cancel();
  EXPECT_EQ(list().stores_size(), 0);
}

TEST_F(CompatWrites, TheNextLaunchBeginsUnmarked) {
  launch(/*is_marked=*/true);
  cancel();
  ASSERT_EQ(call<v1::ReopenRequest>(Kind::kReopen, ""), Status::ok());
  EXPECT_FALSE(row().compat_0_2());
}

TEST_F(CompatWrites, ARefusedWriteMarksNothing) {
  launch(/*is_marked=*/false);
  has_compat_0_2 = true;
  EXPECT_FALSE(call<v1::LeaveRequest>(Kind::kLeave, "node: 'stranger'").is_ok());
  EXPECT_FALSE(row().compat_0_2());
}

TEST_F(CompatWrites, OlderVersionsIgnoreTheMark) {
  for (uint32_t number = 1; number <= 6; ++number) {
    const auto digest_after_a_job = [&](bool is_marked) {
      start_afresh(static_cast<ClusterVersion>(number));
      launch(is_marked);
      has_compat_0_2 = is_marked;
      cancel();
      return state->digest();
    };
    EXPECT_EQ(digest_after_a_job(true), digest_after_a_job(false)) << "version " << number;
  }
}

TEST_F(CompatWrites, AnUpgradeChangesNothingAndADowngradeClearsTheMark) {
  change_version(ClusterVersion::k6);
  launch(/*is_marked=*/false);
  const uint64_t digest = state->digest();
  has_compat_0_2 = true;
  // The first downgrade happens in place, and the second reads the rows again.
  for (const ClusterVersion older : {ClusterVersion::k6, ClusterVersion::k1}) {
    change_version(ClusterVersion::k7);
    EXPECT_EQ(state->digest(), digest);
    ASSERT_EQ(call<v1::ReopenRequest>(Kind::kReopen, ""), Status::ok());
    EXPECT_TRUE(row().compat_0_2());
    EXPECT_NE(state->digest(), digest);
    change_version(older);
    EXPECT_FALSE(row().compat_0_2());
    restart();
  }
}

}  // namespace
}  // namespace rallypoint::server
