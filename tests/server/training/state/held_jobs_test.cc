// From cluster version 8 on, nothing forgets a job or its run during a hold.
#include <google/protobuf/text_format.h>

#include <string>

#include "rendezvous/dispatch.h"
#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server {
namespace {

class HeldJobs : public RallyStateTest {
 protected:
  void begin(ClusterVersion first, const rendezvous::JobBook::Limits& limits = {}) {
    state = std::make_unique<RallyState>(limits);
    change_version(first);
  }
  /// Takes the fields in the text format.
  template <class Request>
  void send(const std::string& fields) {
    Request request;
    ASSERT_TRUE(google::protobuf::TextFormat::ParseFromString(fields, &request)) << fields;
    const Status status = apply(kind_of_request(request), request).status;
    EXPECT_TRUE(status.is_ok()) << fields << ": " << status;
  }
  void join(const std::string& run, const std::string& node) {
    send<v1::JoinRequest>("run: '" + run + "' node {name: '" + node +
                          "' incarnation: 1 local_world_size: 1} config {min_nodes: 1 max_nodes: 1}");
  }
  /// Runs a job with the node "a", and closes it. The node holds it unless `hold_ms` is 0.
  void run_and_close(const std::string& job, int keep_ms, int hold_ms) {
    send<v1::SubmitRequest>("job: '" + job + "' keep_ms: " + std::to_string(keep_ms));
    join(job, "a");
    if (hold_ms != 0) hold(job, hold_ms);
    send<v1::CloseRequest>("run: '" + job + "'");
  }
  void hold(const std::string& run, int for_ms) {
    send<v1::HoldRequest>("run: '" + run +
                          "' node: 'a' incarnation: 1 round: 1 for_ms: " + std::to_string(for_ms));
  }
  /// Applies two entries in each second, because the entry that ends a hold does not forget the job yet.
  void pass(int seconds) {
    for (int i = 0; i < seconds; ++i) {
      advance(Duration::seconds(1));
      advance({});
    }
    state->runs().check_invariants();
  }
  bool knows(const std::string& job) {
    const bool has_run = state->runs().find(job) != nullptr;
    EXPECT_EQ(state->jobs().find(job) != nullptr, has_run) << job;
    return has_run;
  }
};

TEST_F(HeldJobs, ALaterLaunchWaitsForAHoldThatOutlastsKeep) {
  begin(ClusterVersion::k8);
  run_and_close("job", 1000, 10'000);
  pass(4);
  ASSERT_TRUE(knows("job"));
  send<v1::ReopenRequest>("run: 'job'");
  join("job", "b");
  pass(5);
  EXPECT_EQ(state->runs().find("job")->row().last_round(), 1U);
  pass(1);
  EXPECT_EQ(state->runs().find("job")->row().last_round(), 2U);
}

TEST_F(HeldJobs, AJobIsForgottenWhenItsRenewedHoldEnds) {
  begin(ClusterVersion::k8);
  run_and_close("job", 1000, 3000);
  pass(2);
  hold("job", 3000);
  EXPECT_EQ(state->next_deadline(), now + Duration::seconds(3));
  restart();
  pass(2);
  EXPECT_TRUE(knows("job"));
  pass(1);
  EXPECT_FALSE(knows("job"));
}

TEST_F(HeldJobs, AHoldThatBeginsAfterTheEndKeepsTheJobToo) {
  begin(ClusterVersion::k8);
  run_and_close("job", 1000, 0);
  hold("job", 3000);
  pass(2);
  EXPECT_TRUE(knows("job"));
}

TEST_F(HeldJobs, AShortHoldDoesNotShortenKeep) {
  begin(ClusterVersion::k8);
  run_and_close("job", 5000, 1000);
  pass(4);
  EXPECT_TRUE(knows("job"));
  pass(1);
  EXPECT_FALSE(knows("job"));
}

TEST_F(HeldJobs, TheLimitForTheNumberOfEndedJobsLeavesThemOut) {
  begin(ClusterVersion::k8, {.ended_max = 1});
  run_and_close("held", 0, 5000);
  pass(1);
  run_and_close("older", 0, 0);
  pass(1);
  run_and_close("newer", 0, 0);
  EXPECT_TRUE(knows("held"));
  EXPECT_FALSE(knows("older"));
  pass(3);
  EXPECT_FALSE(knows("held"));
  EXPECT_TRUE(knows("newer"));
}

TEST_F(HeldJobs, TheLimitForTheBytesOfEndedJobsWaitsForTheHold) {
  begin(ClusterVersion::k8, {.ended_bytes_max = 1});
  run_and_close("held", 0, 5000);
  pass(1);
  run_and_close("newer", 0, 0);
  pass(1);
  EXPECT_TRUE(knows("held"));
  EXPECT_EQ(state->next_deadline(), now + Duration::seconds(3));
  pass(3);
  EXPECT_FALSE(knows("held"));
  EXPECT_TRUE(knows("newer"));
}

TEST_F(HeldJobs, DroppedDeadlinesLeaveAHoldThatIsNotDue) {
  begin(ClusterVersion::k8);
  run_and_close("job", 1000, 5000);
  send<v1::HealthRequest>("run: 'job' node: 'a' valid_ms: 1000");
  const auto drop_after = [&](int seconds) {
    now = now + Duration::seconds(seconds);
    rendezvous::Touched touched;
    state->drop_due({now, now.us, 1, version}, touched);
  };
  drop_after(2);
  EXPECT_TRUE(knows("job"));
  EXPECT_EQ(state->next_deadline(), now + Duration::seconds(3));
  drop_after(3);
  restart();
  pass(1);
  EXPECT_FALSE(knows("job"));
}

TEST_F(HeldJobs, Version7ForgetsThemAfterKeepAndAtEachLimit) {
  begin(ClusterVersion::k7, {.ended_max = 2, .ended_bytes_max = 1});
  run_and_close("short", 1000, 10'000);
  pass(1);
  EXPECT_FALSE(knows("short"));
  for (const char* job : {"1", "2", "3"}) run_and_close(job, 0, 10'000);
  EXPECT_FALSE(knows("1"));
  pass(1);
  EXPECT_FALSE(knows("2"));
}

TEST_F(HeldJobs, TheRuleBeginsAndEndsWithTheVersion) {
  begin(ClusterVersion::k7);
  run_and_close("job", 1000, 10'000);
  change_version(ClusterVersion::k8);
  pass(2);
  EXPECT_TRUE(knows("job"));
  change_version(ClusterVersion::k7);
  restart();
  pass(1);
  EXPECT_FALSE(knows("job"));
}

}  // namespace
}  // namespace rallypoint::server
