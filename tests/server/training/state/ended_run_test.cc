// What becomes of a job and its run after the end.
#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server {
namespace {

constexpr int64_t kHour = 3600, kDay = 24 * kHour;

class EndedRun : public RallyStateTest {
 protected:
  template <class Request>
  void apply(Kind kind, const Request& request) {
    const Answer answer = RallyStateTest::apply(kind, request);
    ASSERT_TRUE(answer.status.is_ok()) << answer.status;
  }
  void join(const std::string& run, const std::string& node, uint32_t min_nodes) {
    v1::JoinRequest join;
    join.set_run(run);
    join.mutable_node()->set_name(node);
    join.mutable_node()->set_incarnation(7);
    join.mutable_node()->set_local_world_size(1);
    join.mutable_config()->set_min_nodes(min_nodes);
    join.mutable_config()->set_max_nodes(min_nodes);
    apply(Kind::kJoin, join);
  }
  void leave(const std::string& run, const std::string& node, bool finished) {
    v1::LeaveRequest leave;
    leave.set_run(run);
    leave.set_node(node);
    leave.set_finished(finished);
    apply(Kind::kLeave, leave);
  }
  void pass(int64_t seconds) { advance(Duration::seconds(seconds)); }
  [[nodiscard]] const v1::Job& job(const char* id) const { return state->jobs().find(id)->row(); }
};

TEST_F(EndedRun, IsForgottenWithItsJob) {
  join("old", "a", 1);
  leave("old", "a", true);
  pass(kDay);
  join("new", "a", 1);
  restart();
  pass(6 * kDay - kHour);
  EXPECT_NE(state->runs().find("old"), nullptr);
  EXPECT_EQ(job("old").state(), v1::JOB_SUCCEEDED);
  pass(2 * kHour);
  EXPECT_EQ(state->jobs().find("old"), nullptr);
  EXPECT_EQ(state->runs().find("old"), nullptr) << "or a cluster that has seen 100,000 jobs takes no more";
  EXPECT_NE(state->runs().find("new"), nullptr);
  restart();
  join("old", "a", 1);
  EXPECT_EQ(state->runs().find("old")->row().last_round(), 1u) << "another job under the same name";
}

TEST_F(EndedRun, ThatHadSucceededStaysSoWhenALateAgentFindsNobody) {
  join("r", "a", 2);
  join("r", "b", 2);
  leave("r", "a", true);
  leave("r", "b", true);
  ASSERT_EQ(job("r").state(), v1::JOB_SUCCEEDED);
  v1::ReopenRequest reopen;
  reopen.set_run("r");
  apply(Kind::kReopen, reopen);
  join("r", "late", 2);
  EXPECT_EQ(job("r").state(), v1::JOB_FORMING);
  restart();
  v1::CloseRequest close;
  close.set_run("r");
  close.set_reason("waited 600.0 s");
  apply(Kind::kClose, close);
  EXPECT_EQ(job("r").state(), v1::JOB_SUCCEEDED);
  EXPECT_NE(job("r").cause().find("waited 600.0 s"), std::string::npos);

  apply(Kind::kReopen, reopen);
  join("r", "a", 2);
  join("r", "b", 2);
  apply(Kind::kClose, close);
  EXPECT_EQ(job("r").state(), v1::JOB_FAILED) << "it had begun again";
}

TEST_F(EndedRun, ThatAllHaveLeftFailsItsJobAfterADay) {
  join("r", "a", 2);
  join("r", "b", 2);
  leave("r", "a", false);
  leave("r", "b", false);
  pass(kDay - kHour);
  EXPECT_EQ(job("r").state(), v1::JOB_RESTARTING);
  ASSERT_TRUE(state->next_deadline().has_value()) << "nobody else would wake the cluster for it";
  pass(2 * kHour);
  EXPECT_EQ(job("r").state(), v1::JOB_FAILED);
}

}  // namespace
}  // namespace rallypoint::server
