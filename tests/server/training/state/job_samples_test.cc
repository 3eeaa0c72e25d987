// From the samples of agents to the slow node that people see.
#include "tests/server/training/state/job_status_support.h"

namespace rallypoint::server {
namespace {

using testing::HasSubstr;

class SampledJob : public JobStatusTest {
 protected:
  static constexpr const char* kFinding =
      "the others wait for rank 1 on node b; that costs at least 23 % of a step";

  SampledJob() { change_version(ClusterVersion::k8); }

  [[nodiscard]] Answer ask_inquiry(v1::InquiryRequest request = {}) const {
    request.set_job(id);
    request.set_attempt(run().attempt());
    return state->ask(Kind::kInquiry, request.SerializeAsString());
  }
  [[nodiscard]] v1::InquiryResponse news() const {
    v1::InquiryResponse response;
    EXPECT_TRUE(response.ParseFromString(ask_inquiry().response));
    return response;
  }
  /// As a member does it. Returns what it has answered before the log.
  Answer send(v1::SampleRequest request, const std::string& node) {
    request.set_job(id);
    request.set_attempt(run().attempt());
    request.set_node(node);
    Answer asked = state->ask(Kind::kSample, request.SerializeAsString());
    if (asked.what == Answer::What::kLog) must(Kind::kSample, request);
    pass(0);
    return asked;
  }
  bool offer() { return send({}, "a").what == Answer::What::kLog; }
  [[nodiscard]] v1::SampleRequest times_of(uint32_t rank) const {
    v1::SampleRequest request;
    request.set_sample(news().sample());
    v1::RankTimes& times = *request.mutable_times()->add_ranks();
    times.set_rank(rank);
    times.set_step_us(1'000'000);
    times.set_own_low_us(rank == slow_rank ? 900'000 : 600'000);
    times.set_own_high_us(times.own_low_us() + 10'000);
    times.set_longest_us(rank == slow_rank ? 10'000 : others_wait_us);
    return request;
  }
  void answer(const std::vector<uint32_t>& ranks = {0, 1, 2}) {
    for (const uint32_t rank : ranks) EXPECT_EQ(send(times_of(rank), all[rank]).what, Answer::What::kLog);
  }
  void launch_and_sample() {
    meet(all);
    EXPECT_TRUE(offer());
    answer();
  }
  size_t rows_of_samples() {
    restart();
    size_t rows = 0;
    EXPECT_TRUE(engine.scan("js", "ju", [&](auto, auto) { return ++rows != 0; }).is_ok());
    return rows;
  }

  const Names all{"a", "b", "c"};
  std::optional<uint32_t> slow_rank = 1;
  uint32_t others_wait_us = 240'000;
};

TEST_F(SampledJob, TheSlowNodeIsNamedUntilItRecoversAndIsNotBlamed) {
  launch_and_sample();
  restart();
  EXPECT_EQ(summary().status(), "slow");
  EXPECT_EQ(summary().why(), kFinding);
  EXPECT_THAT(detail().verdict(), HasSubstr(std::string("train has a slow node in round 1: ") + kFinding));
  EXPECT_EQ(summary().slow_rank().node(), "b");
  EXPECT_EQ(summary().culprit(), "");
  EXPECT_EQ(news().inquiry(), 0U);
  slow_rank.reset();
  pass(59);
  EXPECT_EQ(news().sample(), 1U);
  pass(1);
  answer();
  EXPECT_EQ(summary().status(), "running");
  EXPECT_FALSE(summary().has_slow_rank());
  EXPECT_EQ(run().last_round(), 1U);
  EXPECT_TRUE(causes().empty());
}

TEST_F(SampledJob, AWaitWithoutACostIsOnlyARemark) {
  others_wait_us = 40'000;
  launch_and_sample();
  EXPECT_EQ(summary().status(), "running");
  EXPECT_EQ(summary().why(), "the others wait for rank 1 on node b");
}

TEST_F(SampledJob, OnlyAgentsThatAskForSamplesHearOfThem) {
  meet(all);
  pass(120);
  EXPECT_EQ(rows_of_samples(), 0U);
  v1::InquiryRequest old_agent, new_agent;
  old_agent.set_seen(0);
  new_agent.set_seen(0);
  new_agent.set_seen_sample(0);
  EXPECT_EQ(ask_inquiry(new_agent).what, Answer::What::kWait);
  EXPECT_TRUE(offer());
  EXPECT_FALSE(offer());
  EXPECT_EQ(ask_inquiry(old_agent).what, Answer::What::kWait);
  EXPECT_NE(ask_inquiry(new_agent).what, Answer::What::kWait);
}

TEST_F(SampledJob, ASampleIsJudgedWithoutSilentAgentsAndTakesEachNodeOnce) {
  meet(all);
  offer();
  answer({0, 1});
  EXPECT_NE(send(times_of(1), "b").what, Answer::What::kLog);
  EXPECT_EQ(rows_of_samples(), 3U);
  pass(9);
  EXPECT_FALSE(summary().has_slow_rank());
  pass(1);
  EXPECT_EQ(summary().why(), kFinding);
  EXPECT_NE(send(times_of(2), "c").what, Answer::What::kLog);
  EXPECT_EQ(rows_of_samples(), 1U);
  pass(50);
  pass(10);
  EXPECT_FALSE(summary().has_slow_rank());
}

TEST_F(SampledJob, TheFindingStaysWithItsRoundAndOutlivesTheJob) {
  launch_and_sample();
  fail("a", "error");
  EXPECT_EQ(summary().status(), "restarting");
  EXPECT_THAT(summary().slow_rank().text(), HasSubstr("waited"));
  rejoin(all);
  EXPECT_FALSE(summary().has_slow_rank());
  EXPECT_EQ(rounds().rounds(1).slow_rank().node(), "b");
  EXPECT_TRUE(offer());
  answer();
  leave("b", /*finished=*/true);
  pass(60);
  answer({0, 2});
  pass(10);
  for (const char* node : {"a", "c"}) leave(node, /*finished=*/true);
  EXPECT_EQ(rows_of_samples(), 0U);
  EXPECT_EQ(summary().status(), "succeeded");
  EXPECT_EQ(summary().slow_rank().text(),
            "the others waited for rank 1 on node b; that cost at least 23 % of a step");
}

TEST_F(SampledJob, OnlyASlowJobMentionsTheTimingOfNccl) {
  meet(all);
  v1::SampleRequest request;
  request.set_lacks_durations(true);
  EXPECT_EQ(send(request, "a").what, Answer::What::kLog);
  EXPECT_NE(send(request, "b").what, Answer::What::kLog);
  train(1, 70);
  EXPECT_EQ(summary().why(), "");
  EXPECT_EQ(news().sample(), 0U);
  train(71, 85, 3);
  EXPECT_EQ(summary().status(), "slow");
  EXPECT_THAT(summary().why(), HasSubstr("TORCH_NCCL_ENABLE_TIMING=1"));
}

TEST_F(SampledJob, WrongTimesAreRefused) {
  meet(all);
  offer();
  v1::SampleRequest twice = times_of(0), no_step = times_of(0);
  twice.MergeFrom(times_of(0));
  no_step.mutable_times()->mutable_ranks(0)->clear_step_us();
  for (const v1::SampleRequest& request : {twice, no_step, times_of(1)})
    EXPECT_EQ(send(request, "a").status.code(), Code::kInvalidArgument);
  EXPECT_EQ(send(times_of(0), "stranger").status.code(), Code::kFailedPrecondition);
}

TEST_F(SampledJob, ADowngradeLeavesNothingOfThis) {
  launch_and_sample();
  pass(60);
  answer({0});
  change_version(ClusterVersion::k7);
  EXPECT_EQ(rows_of_samples(), 0U);
  EXPECT_FALSE(rounds().rounds(0).has_slow_rank());
  EXPECT_FALSE(news().has_sample());
  EXPECT_EQ(send({}, "a").status.code(), Code::kUnimplemented);
}

}  // namespace
}  // namespace rallypoint::server
