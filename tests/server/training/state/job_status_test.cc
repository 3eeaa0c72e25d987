// What JobStatus says about a job and its nodes, and what its pages and shared scans promise.
#include <google/protobuf/util/json_util.h>

#include <algorithm>

#include "rendezvous/job/job_page.h"
#include "tests/server/training/state/job_status_support.h"

namespace rallypoint::server {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;
using testing::Pair;

class JobStatus : public JobStatusTest {
 protected:
  std::vector<std::pair<std::string, v1::JobNode::Condition>> conditions() {
    std::vector<std::pair<std::string, v1::JobNode::Condition>> found;
    const v1::JobNodesResponse page = nodes();
    for (const v1::JobNode& node : page.nodes()) found.emplace_back(node.name(), node.condition());
    return found;
  }
  static Names ids_of(const v1::JobSummariesResponse& page) {
    Names ids;
    for (const v1::JobSummary& job : page.jobs()) ids.push_back(job.id());
    return ids;
  }
  std::string shown_cause() {
    v1::ShowRequest request;
    request.set_job(id);
    v1::JobResponse response;
    response.ParseFromString(state->ask(Kind::kShowJob, request.SerializeAsString()).response);
    return response.job().cause();
  }
  static size_t json_bytes(const google::protobuf::Message& message) {
    google::protobuf::util::JsonPrintOptions options;
    options.preserve_proto_field_names = true;
    std::string text;
    EXPECT_TRUE(google::protobuf::util::MessageToJsonString(message, &text, options).ok());
    return text.size();
  }
  /// Racks of ten nodes, in two halls.
  void meet_in_racks(uint32_t count) {
    config.set_min_nodes(count);
    for (uint32_t i = 0; i < count; ++i) {
      const std::string name = "n" + std::to_string(10'000 + i);
      join(name, 0, {i < count / 2 ? "hall-a" : "hall-b", "rack-" + std::to_string(1000 + i / 10), name});
    }
  }
};

TEST_F(JobStatus, AWaitingJobSaysWhatItNeeds) {
  submit();
  EXPECT_EQ(detail().verdict(), "train is queued: nobody has joined yet.");
  config.set_min_nodes(3);
  config.set_max_nodes(4);
  join("a");
  pass(360);
  EXPECT_EQ(detail().verdict(), "train waits with 1 node: it needs 2 more nodes; gives up in 4 min.");
  join("b");
  join("c");
  pass(10);
  EXPECT_EQ(summary().why(), "starts in 20 s, or when 4 nodes have come");
  pass(20);
  EXPECT_EQ(summary().trouble(), v1::JobSummary::NONE);
  lose("c");
  rejoin({"a"});
  EXPECT_EQ(
      summary().why(),
      "needs 1 more node (gone: c); waits for b to rejoin; gives up in 10 min; round 1 ended: node c was "
      "lost: its connection broke");
  EXPECT_THAT(conditions(), ElementsAre(Pair("c", v1::JobNode::FAILED), Pair("b", v1::JobNode::AWAITED),
                                        Pair("a", v1::JobNode::WAITING)));
}

TEST_F(JobStatus, SilenceIsMeasuredFromNow) {
  meet({"a", "b"});
  train(1, 10);
  report(11, "a");
  pass(9);
  EXPECT_EQ(summary().trouble(), v1::JobSummary::NONE);
  pass(33);
  EXPECT_EQ(summary().why(), "no worker has made a step for 42 s; b (rank 1) is 1 step behind");
  EXPECT_EQ(summary().steps().per_second(), 0);
  EXPECT_THAT(conditions(), ElementsAre(Pair("b", v1::JobNode::STALLED), Pair("a", v1::JobNode::STALLED)));
  EXPECT_EQ(nodes().nodes(1).step_age_us(), 42 * kSecond);
}

TEST_F(JobStatus, SlowStepsAndAnnouncedPausesAreNoStall) {
  meet({"a"});
  train(1, 3, 60);
  pass(200);
  EXPECT_EQ(summary().status(), "running");
  move(v1::JOB_CHECKPOINTING);
  pass(1000);
  EXPECT_EQ(summary().status(), "checkpointing");
  move(v1::JOB_RUNNING);
  pass(299);
  EXPECT_EQ(summary().status(), "running");
  pass(1);
  EXPECT_EQ(summary().status(), "stalled");
}

TEST_F(JobStatus, APromiseThatHasEndedStillExcusesItsTime) {
  meet({"a"});
  train(1, 3);
  v1::PromiseRequest promise;
  promise.set_run(id);
  promise.set_node("a");
  promise.set_for_ms(300'000);
  must(Kind::kPromise, promise);
  pass(300);
  pass(9);
  EXPECT_EQ(summary().status(), "running");
  pass(1);
  EXPECT_EQ(summary().status(), "stalled");
}

TEST_F(JobStatus, ALowerRateIsTroubleButOnePauseIsNot) {
  meet({"a"});
  train(1, 200);
  pass(60);
  for (int64_t step = 201; step < 240; ++step, pass(1)) {
    report(step);
    ASSERT_EQ(summary().status(), "running") << step;
  }
  train(240, 250, 4);
  EXPECT_EQ(summary().why(), "makes 0.25 steps/s; before, it made 0.74");
}

TEST_F(JobStatus, ASlowNodeHasOneEventAndOneWhenItHasCaughtUp) {
  workers_per_node = 8;
  config.set_straggler_steps(10);
  meet({"a", "b", "c"});
  report(5);
  for (int64_t step = 10; step <= 180; step += 5)
    for (const char* node : {"a", "b"}) report(step, node);
  restart();
  EXPECT_THAT(causes(), ElementsAre("rank 16 is 10 steps behind the median, 15"));
  EXPECT_EQ(shown_cause(), "rank 16 is 175 steps behind the median, 180");
  EXPECT_EQ(summary().why(), "c (rank 16) is 175 steps behind");
  EXPECT_EQ(conditions().front().second, v1::JobNode::STRAGGLER);
  report(180, "c");
  EXPECT_THAT(causes(), ElementsAre(HasSubstr("behind"), "node c has caught up"));
  EXPECT_EQ(shown_cause(), "");
  EXPECT_EQ(summary().trouble(), v1::JobSummary::NONE);
}

TEST_F(JobStatus, UnderOlderVersionsTheEventsStayButTheCauseIsCurrent) {
  change_version(ClusterVersion::k4);
  workers_per_node = 2;
  config.set_straggler_steps(10);
  meet({"a", "b"});
  report(5);
  report(50, "a");
  report(50, "b");
  EXPECT_EQ(causes().size(), 2U);
  EXPECT_EQ(shown_cause(), "");
}

TEST_F(JobStatus, AFinishedJobKeepsItsStepsAndItsNodesAreDone) {
  workers_per_node = 2;
  meet({"a", "b"});
  train(1, 7);
  leave("a", true);
  leave("b", true);
  for (int load = 0; load < 2; ++load, restart()) {
    EXPECT_EQ(summary().steps().median(), 7);
    EXPECT_EQ(summary().steps().workers(), 4U);
    EXPECT_THAT(conditions(), ElementsAre(Pair("a", v1::JobNode::DONE), Pair("b", v1::JobNode::DONE)));
  }
}

TEST_F(JobStatus, ReportsOfAnEarlierWorldDoNotCount) {
  config.set_min_nodes(1);
  config.set_max_nodes(2);
  for (const char* node : {"a", "b"}) join(node);
  report(7);
  lose("b");
  rejoin({"a"});
  pass(3);
  report(100);
  EXPECT_EQ(summary().steps().lowest(), 100);
  EXPECT_EQ(call_for_job<v1::JobRanksResponse>(Kind::kJobRanks, v1::JobRanksRequest()).matches(), 1U);
}

TEST_F(JobStatus, AResizeHasACauseAlsoIfTheNextRoundBeginsAtOnce) {
  config.set_max_nodes(2);
  meet({"a"});
  pass(30);
  join("b");
  pass(5);
  rejoin({"a"});
  EXPECT_THAT(causes(), ElementsAre("resized: 1 newcomer waits (b)"));
  EXPECT_EQ(detail().last_restart().end(), v1::RoundRecord::RESIZED);
  EXPECT_EQ(blamed().matches(), 0U);
}

TEST_F(JobStatus, HistoryCanStartAtTheNewestEventOfARound) {
  meet({"a", "b"});
  for (int round = 0; round < 3; ++round) rejoin({"a", "b"});
  const auto numbers = [&](uint64_t before, uint64_t round) {
    v1::HistoryRequest request;
    request.set_newest_first(true);
    request.set_limit(3);
    request.set_before(before);
    request.set_round(round);
    const v1::HistoryResponse page = state->jobs().find(id)->history(request);
    std::vector<uint64_t> found;
    for (const v1::JobEvent& event : page.events()) found.push_back(event.number());
    return std::pair(found, page.more());
  };
  EXPECT_THAT(numbers(0, 0), Pair(ElementsAre(8, 7, 6), true));
  EXPECT_THAT(numbers(3, 0), Pair(ElementsAre(2, 1), false));
  EXPECT_THAT(numbers(0, 2), Pair(ElementsAre(5, 4), false));
}

TEST_F(JobStatus, OpenBarriersNameTheRanksThatAreMissing) {
  meet({"a", "b", "c"});
  const auto arrive = [&](const char* name, const char* party, uint32_t size) {
    v1::BarrierRequest request;
    request.set_job(id);
    request.set_attempt(run().attempt());
    request.set_name(name);
    request.set_party(party);
    request.set_size(size);
    must(Kind::kBarrier, request);
  };
  arrive("complete", "0", 1);
  arrive("load", "0", 3);
  arrive("load", "2", 3);
  for (int load = 0; load < 2; ++load, restart()) {
    const auto page = call_for_job<v1::JobBarriersResponse>(Kind::kJobBarriers, v1::JobBarriersRequest());
    ASSERT_EQ(page.barriers_size(), 1);
    EXPECT_THAT(page.barriers(0).parties(), ElementsAre("0", "2"));
    EXPECT_THAT(page.barriers(0).missing_ranks(), ElementsAre(1));
  }
  arrive("load", "1", 3);
  EXPECT_EQ(detail().open_barriers(), 0U);
}

TEST_F(JobStatus, SummariesPutTroubleFirstAndCountOnlyWhatTheCallerMayRead) {
  for (const char* name : {"a-old", "b-new"}) {
    id = name;
    meet({"n"});
    pass(1);
    leave("n", true);
  }
  id = "a-queued";
  submit();
  id = "b-runs";
  meet({"n"});
  id = "b-waits";
  config.set_min_nodes(2);
  join("n");
  EXPECT_THAT(ids_of(summaries()), ElementsAre("b-waits", "b-runs", "a-queued", "b-new", "a-old"));
  EXPECT_EQ(summaries().verdict(), "1 job needs attention.");
  EXPECT_EQ(state->jobs().count(v1::JOB_SUCCEEDED), 2U);

  v1::JobSummariesRequest request;
  request.set_search("B-");
  request.set_group(v1::JobSummariesRequest::ENDED);
  EXPECT_THAT(ids_of(summaries(request)), ElementsAre("b-new"));
  EXPECT_EQ(summaries(request).healthy(), 1U);

  filter = [](std::string_view job) { return job.starts_with("a-"); };
  const v1::JobSummariesResponse own = summaries();
  EXPECT_THAT(ids_of(own), ElementsAre("a-queued", "a-old"));
  EXPECT_THAT((std::vector{own.attention(), own.healthy(), own.ended(), own.matches()}),
              ElementsAre(0, 1, 1, 2));
}

TEST_F(JobStatus, PagesAreBoundedAndHaveEachJobOnceInEveryOrder) {
  Names all;
  for (int i = 0; i < 300; ++i) {
    all.push_back(id = std::to_string(1000 + i) + std::string(i < 100 ? 250 : 1, '\x01'));
    submit();
    if (i % 2 == 0) move(v1::JOB_CANCELLED);
    pass(i % 3);
  }
  for (int order = 0; order < 2 * v1::JobSummariesRequest::Order_ARRAYSIZE; ++order) {
    v1::JobSummariesRequest request;
    request.set_limit(100'000);
    request.set_order(static_cast<v1::JobSummariesRequest::Order>(order / 2));
    request.set_reverse(order % 2 != 0);
    Names seen;
    do {
      const v1::JobSummariesResponse page = summaries(request);
      ASSERT_LE(page.jobs_size(), 200);
      ASSERT_LE(json_bytes(page), std::min<size_t>(rendezvous::json_bytes_bound(page), 100'000));
      for (const std::string& job : ids_of(page)) seen.push_back(job);
      request.set_page(page.next_page());
    } while (!request.page().empty());
    std::ranges::sort(seen);
    EXPECT_EQ(seen, all) << order;
  }
}

TEST_F(JobStatus, ThePagesOfAListShareOneScanAlsoWhileJobsChange) {
  for (int i = 0; i < 3000; ++i) {
    id = "job-" + std::to_string(10'000 + i);
    submit();
  }
  const auto list = [&](bool reverse) {
    v1::JobSummariesRequest request;
    request.set_order(v1::JobSummariesRequest::ID);
    request.set_reverse(reverse);
    request.set_limit(100);
    const uint64_t work = scans.work();
    uint64_t first_work = 0;
    Names seen;
    do {
      const v1::JobSummariesResponse page = summaries(request);
      if (seen.empty()) first_work = scans.work() - work;
      for (const std::string& job : ids_of(page)) seen.push_back(job);
      request.set_page(page.next_page());
      id = seen.back();
      move(v1::JOB_CANCELLED);
    } while (!request.page().empty());
    EXPECT_LT(scans.work() - work, 3 * first_work);
    if (reverse) std::ranges::reverse(seen);
    EXPECT_TRUE(std::ranges::is_sorted(seen));
    return seen.size();
  };
  EXPECT_EQ(list(false), 3000U);
  id = "a-new-job";
  submit();
  EXPECT_EQ(list(true), 3001U) << "a later page has the jobs from before the first page";
}

TEST_F(JobStatus, WrongRequestsAreRefused) {
  v1::JobSummariesRequest page;
  page.set_page("nonsense");
  EXPECT_EQ(try_call(Kind::kJobSummaries, page).status().code(), Code::kInvalidArgument);
  v1::IncidentsRequest window;
  window.set_window_ms(INT64_MAX);
  EXPECT_EQ(try_call(Kind::kIncidents, window).status().code(), Code::kInvalidArgument);
  v1::JobNodesRequest unknown;
  EXPECT_EQ(try_call(Kind::kJobNodes, unknown).status().code(), Code::kInvalidArgument);
  unknown.set_job("nothing");
  EXPECT_EQ(try_call(Kind::kJobNodes, unknown).status().code(), Code::kNotFound);
}

TEST_F(JobStatus, EndedJobsAreScannedInSlicesAndAgainOnlyWhenOneEnds) {
  for (int i = 0; i < 5000; ++i) {
    id = "job-" + std::to_string(i);
    submit();
    if (i != 4999) move(v1::JOB_CANCELLED);
  }
  EXPECT_EQ(summaries().ended(), 4999U);
  EXPECT_GE(slices, 3U);
  const uint64_t work = scans.work();
  pass(3600);
  EXPECT_EQ(summaries().ended(), 4999U);
  EXPECT_LT(scans.work() - work, 100U);
  filter = [](std::string_view job) { return job == "job-7"; };
  EXPECT_EQ(summaries().ended(), 1U) << "other rights need another scan";
  filter = nullptr;
  move(v1::JOB_CANCELLED);
  EXPECT_EQ(summaries().ended(), 5000U);
}

TEST_F(JobStatus, ALargeJobIsScannedOnceForItsNodesRanksAndMap) {
  config.set_straggler_steps(10);
  meet_in_racks(1500);
  report(100);
  report(50, "n10777");
  const v1::JobNodesResponse worst = nodes();
  EXPECT_GE(slices, 5U);
  EXPECT_EQ(worst.nodes(0).name(), "n10777");
  EXPECT_EQ(worst.nodes(0).lag(), 50);
  EXPECT_EQ(worst.counts(1).nodes(), 1499U);
  const uint64_t work = scans.work();

  EXPECT_EQ(call_for_job<v1::JobRanksResponse>(Kind::kJobRanks, v1::JobRanksRequest()).ranks(0).node(),
            "n10777");
  v1::JobMapRequest map;
  const auto racks = call_for_job<v1::JobMapResponse>(Kind::kJobMap, map);
  ASSERT_EQ(racks.groups_size(), 150);
  EXPECT_THAT(racks.groups(77).topology(), ElementsAre("hall-b", "rack-1077"));
  EXPECT_EQ(racks.groups(77).cells(), "rrrrrrrlrr");
  EXPECT_EQ(racks.groups(77).names_size(), 0);
  map.add_topology("hall-b");
  EXPECT_EQ(call_for_job<v1::JobMapResponse>(Kind::kJobMap, map).groups(2).names(7), "n10777");
  v1::JobNodesRequest cell;
  *cell.mutable_topology() = racks.groups(77).topology();
  cell.set_by_name(true);
  cell.set_skip(7);
  EXPECT_EQ(nodes(cell).nodes(0).name(), "n10777");
  EXPECT_EQ(scans.work(), work);

  report(100, "n10777");
  pass(5);
  EXPECT_EQ(nodes().counts_size(), 1) << "a shared scan gets old";
  lose("n10005");
  EXPECT_EQ(nodes().nodes(0).name(), "n10005") << "a change of the job's state shows at once";
}

}  // namespace
}  // namespace rallypoint::server
