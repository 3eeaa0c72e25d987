// The records of rounds, the account of lost time, and incidents by node.
#include <map>
#include <set>

#include "tests/server/training/state/job_status_support.h"
#include "tests/server/training/state/rally_history.h"

namespace rallypoint::server {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;

class Goodput : public JobStatusTest {
 protected:
  /// Detection, rendezvous, start-up and repeated steps.
  static std::vector<int64_t> seconds_of(const v1::LostTime& lost) {
    return {lost.detection_us() / kSecond, lost.rendezvous_us() / kSecond, lost.startup_us() / kSecond,
            lost.repeated_us() / kSecond};
  }
  /// Node b dies after step 30, and c takes its place. The workers then resume at step 21.
  void replace_b() {
    meet({"a", "b"});
    pass(9);
    train(1, 30);
    pass(3);
    lose("b");
    pass(5);
    rejoin({"a"});
    join("c");
    pass(7);
  }
  [[nodiscard]] size_t rows_of_rounds() {
    restart();
    size_t rows = 0;
    for (const auto& [from, to] : {std::pair("jn", "jo"), std::pair("jr", "js")})
      EXPECT_TRUE(engine.scan(from, to, [&](auto, auto) { return ++rows != 0; }).is_ok());
    return rows;
  }
};

TEST_F(Goodput, LostTimeRunsFromTheLastProgressUntilThatStepIsReachedAgain) {
  replace_b();
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(3, 5, 7, 0));
  train(21, 25);
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(3, 5, 7, 4));
  restart();
  pass(1);
  train(26, 73);
  leave("a", true);
  leave("c", true);
  pass(1000);
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(3, 5, 7, 9));
  EXPECT_EQ(summary().elapsed_us(), 96 * kSecond);
  EXPECT_EQ(detail().verdict(), "train succeeded in round 2 on 2 nodes. 75 % of its time was useful.");
  const v1::JobRoundsResponse all = rounds();
  ASSERT_EQ(all.rounds_size(), 2);
  EXPECT_EQ(all.rounds(0).end(), v1::RoundRecord::FINISHED);
  EXPECT_EQ(all.rounds(0).first_step(), 21);
  EXPECT_THAT(all.rounds(0).changes().nodes_in(), ElementsAre("c"));
  EXPECT_THAT(all.rounds(0).changes().nodes_out(), ElementsAre("b"));
  EXPECT_EQ(all.rounds(1).end(), v1::RoundRecord::NODE_LOST);
  EXPECT_EQ(all.rounds(1).culprit(), "b");
  EXPECT_THAT(seconds_of(all.rounds(1).cost()), ElementsAre(3, 5, 7, 9));
}

TEST_F(Goodput, ARoundThatBreaksBeforeItHasCaughtUpIsLostWholly) {
  replace_b();
  train(21, 25);
  pass(2);
  fail("c", "CUDA error");
  rejoin({"a", "c"});
  pass(4);
  train(21, 40);
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(3 + 2, 5, 7 + 4, 4 + 9));
  EXPECT_EQ(summary().restarts(), 2U);
  EXPECT_EQ(detail().last_restart().error(), "CUDA error");
}

TEST_F(Goodput, WithoutReportsOnlyTheGapsCount) {
  meet({"a", "b"});
  pass(60);
  lose("b");
  pass(10);
  rejoin({"a"});
  join("b");
  pass(30);
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(0, 10, 0, 0));
  EXPECT_THAT(detail().verdict(), HasSubstr("Its goodput is unknown"));
  EXPECT_DOUBLE_EQ(summary().goodput(), 0.9);
  report(1);
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(0, 10, 90, 0)) << "both rounds made no progress";
}

TEST_F(Goodput, AStallCountsWhileItLastsAndACancelBetweenStepsDoesNot) {
  meet({"a"});
  train(1, 10);
  pass(40);
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(40, 0, 0, 0));
  report(11);
  pass(2);
  move(v1::JOB_CANCELLED);
  EXPECT_EQ(summary().lost().total_us(), 0);
}

TEST_F(Goodput, TimeWithoutAgentsCountsOnlyIfTheyComeBack) {
  meet({"a"});
  train(1, 10);
  lose("a");
  pass(100);
  EXPECT_EQ(summary().lost().total_us(), 0);
  join("a");
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(0, 100, 0, 0));
  lose("a");
  pass(int64_t{2} * 86'400);
  EXPECT_EQ(summary().state(), v1::JOB_FAILED);
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(0, 100, 0, 0));
}

TEST_F(Goodput, ANewLaunchBeginsANewAccount) {
  replace_b();
  move(v1::JOB_CANCELLED);
  pass(500);
  v1::ReopenRequest reopen;
  reopen.set_run(id);
  must(Kind::kReopen, reopen);
  EXPECT_FALSE(summary().has_lost());
  meet({"a", "b"});
  train(1, 5);
  EXPECT_EQ(detail().verdict(), "train runs in round 3 on 2 nodes. It has lost no time.");
  EXPECT_THAT(seconds_of(rounds().rounds(2).cost()), ElementsAre(3, 5, 7, 0));
}

TEST_F(Goodput, OldRecordsAreDroppedButTheirCostStays) {
  config.set_restart_budget(1000);
  meet({"a"});
  for (int64_t step = 1; step <= 300; ++step) {
    report(step);
    pass(1);
    rejoin({"a"});
  }
  EXPECT_EQ(rows_of_rounds(), rendezvous::JobRounds::kRecordsMax);
  EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(300, 0, 0, 0));
  EXPECT_THAT(rounds().note(), HasSubstr("Rounds 1 to 45 have no record"));
}

TEST_F(Goodput, OnlyAFinalCauseBlamesANode) {
  meet({"a", "b"});
  fail("a", "NCCL: connection closed");
  EXPECT_EQ(blamed().verdict(), "No node broke a round.");
  lose("b");
  EXPECT_EQ(blamed().verdict(), "b broke 1 round of 1 job. It was lost once.");
  EXPECT_EQ(blamed().matches(), 1U);
  EXPECT_EQ(rounds().rounds(0).error(), "NCCL: connection closed");
}

TEST_F(Goodput, ACancelDoesNotMakeAProvisionalCauseFinal) {
  meet({"a", "b"});
  fail("a", "NCCL: connection closed");
  move(v1::JOB_CANCELLED);
  EXPECT_EQ(blamed().matches(), 0U);
}

TEST_F(Goodput, ALaunchWithoutARoundDoesNotShowTheAccountOfTheOneBefore) {
  replace_b();
  move(v1::JOB_CANCELLED);
  pass(500);
  v1::ReopenRequest reopen;
  reopen.set_run(id);
  must(Kind::kReopen, reopen);
  move(v1::JOB_CANCELLED);
  EXPECT_EQ(detail().verdict(), "train was cancelled.");
}

TEST_F(Goodput, IncidentsSpanTheJobsThatTheCallerMayRead) {
  replace_b();
  pass(7200);
  id = "other";
  meet({"b", "d"});
  lose("b");
  rejoin({"d"});
  join("b");
  leave("d", false);
  const v1::BlamedNodesResponse all = blamed();
  EXPECT_EQ(all.verdict(), "b broke 2 rounds of 2 jobs. It was lost 2 times.");
  ASSERT_EQ(all.nodes_size(), 2);
  EXPECT_EQ(all.nodes(0).rounds(), 3U);
  EXPECT_EQ(all.nodes(0).now_in(), "other");
  EXPECT_EQ(all.nodes(0).last().job(), "other");
  EXPECT_EQ(all.nodes(1).blamed(), 0U) << "d was stopped";
  EXPECT_EQ(all.nodes(1).departures(), 1U);
  EXPECT_EQ(blamed(3600).verdict(), "b broke 1 round of 1 job in 1 h. It was lost once.");
  EXPECT_EQ(blamed(3600).nodes(0).rounds(), 2U);

  filter = [](std::string_view job) { return job == "train"; };
  v1::IncidentsRequest request;
  request.set_node("b");
  const auto own = call<v1::IncidentsResponse>(Kind::kIncidents, request);
  EXPECT_EQ(own.verdict(), "b broke 1 round of 1 job. It was lost once.");
  EXPECT_EQ(own.node().rounds(), 1U);
  EXPECT_EQ(own.node().now_in(), "");
  ASSERT_EQ(own.incidents_size(), 1);
  EXPECT_EQ(own.incidents(0).cause(), "node b was lost: its connection broke");
}

TEST_F(Goodput, AJobOfAnOlderVersionGetsRecordsFromItsRunningRoundOn) {
  for (const auto older : {ClusterVersion::k1, ClusterVersion::k2, ClusterVersion::k3, ClusterVersion::k4}) {
    id = "of-" + text_of(older);
    change_version(older);
    EXPECT_EQ(rows_of_rounds(), 0U) << "a downgrade removes them";
    replace_b();
    train(21, 40);
    EXPECT_EQ(rows_of_rounds(), 0U);
    EXPECT_EQ(summary().restarts(), 1U);
    EXPECT_FALSE(summary().has_goodput());
    change_version(ClusterVersion::k5);
    pass(2);
    lose("c");
    pass(4);
    rejoin({"a"});
    join("c");
    report(41);
    EXPECT_THAT(seconds_of(summary().lost()), ElementsAre(2, 4, 0, 0));
    EXPECT_EQ(summary().restarts(), 2U);
    EXPECT_THAT(rounds().note(), HasSubstr("Round 1 has no record"));
  }
}

/// Random logs on two replicas, one of which is loaded anew from time to time.
class RandomRounds : public JobStatusTest {
 protected:
  void run_log(uint64_t seed) {
    RallyHistory history(seed);
    Random random(seed);
    RallyState steady;
    storage::MemoryEngine steady_rows;
    state = std::make_unique<RallyState>();
    engine = storage::MemoryEngine();
    seats_.clear();
    for (int i = 0; i < 400 && !HasFailure(); ++i) {
      if (i == 0 || (seed % 3 == 0 && random.chance(1, 40))) {
        const ClusterVersion usual = seed % 2 == 0 ? ClusterVersion::k6 : ClusterVersion::k5;
        change_version(i == 0 || version != usual ? usual
                                                  : static_cast<ClusterVersion>(random.between(1, 5)));
        reload(steady, steady_rows);
      }
      now = now + Duration::micros(history.pause_us());
      if (random.chance(1, 20)) wall_offset_us += static_cast<int64_t>(random.below(90'000'000)) - 20'000'000;
      const bool counts = version >= ClusterVersion::k6 && random.chance(1, 3);
      const RallyHistory::Command command = counts ? random_counts(random) : history.next();
      const Answer answer = apply_to(steady, command);
      EXPECT_EQ(apply_to(*state, command).response, answer.response);
      if (answer.what == Answer::What::kDone && answer.status.is_ok())
        history.answered(command.kind, answer.response);
      EXPECT_EQ(steady.digest(), state->digest());
      for (const auto& [job, entry] : state->jobs().all()) check_account(*entry.job);
      if (random.chance(1, 30)) restart();
    }
    check_blamed_nodes();
  }

  size_t restarts_seen = 0;
  size_t nodes_seen = 0;
  size_t counted_seen = 0;

 private:
  RallyHistory::Command random_counts(Random& random) const {
    v1::CountStepsRequest request;
    request.set_job("job");
    if (const rendezvous::Run* found = state->runs().find("job");
        found != nullptr && found->round() != nullptr) {
      const v1::Round& round = *found->round();
      request.set_attempt(round.attempt());
      request.set_node(round.seats(static_cast<int>(random.below(round.nodes()))).node().name());
    }
    if (random.chance(1, 2)) request.set_steps_before(static_cast<int64_t>(random.below(50)));
    for (uint64_t left = random.between(1, 4); left != 0; --left) {
      v1::CountStepsRequest::Mark& mark = *request.add_marks();
      mark.set_count(static_cast<int64_t>(random.between(1, 200)));
      mark.set_age_us(static_cast<int64_t>(random.below(20'000'000)));
    }
    request.add_counts(request.marks().rbegin()->count());
    request.set_is_busy(random.chance(1, 2));
    return {Kind::kCountSteps, request.SerializeAsString()};
  }

  Answer apply_to(RallyState& replica, const RallyHistory::Command& command) {
    pb::RallyWrite write;
    write.set_kind(static_cast<uint32_t>(command.kind));
    write.set_request(command.request);
    rendezvous::Touched touched;
    const rendezvous::Moment moment{now, now.us + wall_offset_us, 1, version};
    replica.advance(moment, touched);
    note_seats(replica);
    Answer answer = replica.apply(write, moment, touched);
    note_seats(replica);
    return answer;
  }

  void note_seats(const RallyState& replica) {
    for (const auto& [name, entry] : replica.runs().runs())
      if (const v1::Round* round = entry.run->round())
        for (const v1::Seat& seat : round->seats()) seats_[round->attempt()].insert(seat.node().name());
  }

  void check_account(const rendezvous::Job& job) {
    id = job.row().id();
    const v1::JobSummary figures = summary();
    nodes();
    if (!figures.has_lost()) return;
    const v1::LostTime& lost = figures.lost();
    EXPECT_GE(std::min({lost.detection_us(), lost.rendezvous_us(), lost.startup_us(), lost.repeated_us(),
                        lost.paused_us()}),
              0);
    EXPECT_LE(figures.lost().total_us(), figures.elapsed_us());
    v1::JobRoundsRequest request;
    request.set_limit(200);
    const v1::JobRoundsResponse all = rounds(request);
    int64_t costs_us = 0;
    for (const v1::RoundRecord& round : all.rounds()) {
      EXPECT_EQ(round.ended_us() == 0, round.attempt() == job.row().attempt());
      costs_us += round.cost().total_us() + round.paused_us();
      counted_seen += round.is_counted() ? 1 : 0;
      if (round.restarts() == 0) break;
      ++restarts_seen;
    }
    EXPECT_EQ(costs_us, figures.lost().total_us());
  }

  void check_blamed_nodes() {
    const v1::BlamedNodesResponse all = blamed();
    for (const v1::BlamedNode& node : all.nodes()) {
      size_t rounds_in = 0;
      for (const auto& [job, entry] : state->jobs().all())
        for (const auto& round : entry.job->rounds().all())
          rounds_in += seats_[round.record.attempt()].count(node.name());
      EXPECT_EQ(node.rounds(), rounds_in) << node.name();
      ++nodes_seen;
    }
  }

  std::map<uint64_t, std::set<std::string>> seats_;  ///< by attempt
};

TEST_F(RandomRounds, ReplicasAgreeAndTheCostsOfAllRoundsAreTheLostTime) {
  for (uint64_t seed = 1; seed <= 60 && !HasFailure(); ++seed) {
    SCOPED_TRACE(seed);
    run_log(seed);
  }
  EXPECT_GT(restarts_seen, 100U);
  EXPECT_GT(nodes_seen, 10U);
  EXPECT_GT(counted_seen, 100U);
}

}  // namespace
}  // namespace rallypoint::server
