// Holds, interrupted rounds, the wait for the fence, and drains by host: runs with their jobs and stores.
#include <gmock/gmock.h>
#include <google/protobuf/text_format.h>

#include "raft/base/random.h"
#include "rendezvous/dispatch.h"
#include "rendezvous/job/job_summary.h"
#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server {
namespace {

class LostContact : public RallyStateTest {
 protected:
  LostContact() { change_version(ClusterVersion::k7); }

  /// Takes the fields in the text format. Later values replace earlier ones.
  template <class Request>
  Answer send(const std::string& fields) {
    Request request;
    EXPECT_TRUE(google::protobuf::TextFormat::MergeFromString(fields, &request)) << fields;
    Answer answer = apply(kind_of_request(request), request);
    state->runs().check_invariants();
    return answer;
  }
  template <class Request>
  Answer as(const std::string& node, const std::string& fields = "") {
    return send<Request>("run: 'job' node: '" + node + "' incarnation: 1 " + fields);
  }
  Answer join(const std::string& node, const std::string& fields = "") {
    return send<v1::JoinRequest>(
        "run: 'job' node {name: '" + node + "' incarnation: 1 local_world_size: 1} " +
        "traits {resumes: true host: 'host-" + node + "'} " +
        "config {min_nodes: 1 max_nodes: 2 last_call_ms: 1000 " + config + "} " + fields);
  }
  void start(const std::string& settings = "") {
    config = settings;
    join("a");
    join("b");
    ASSERT_EQ(row().attempt(), 1U);
  }
  void lose(const std::string& node) { as<v1::Lost>(node, "term: 1"); }
  Code hold(const std::string& node, const std::string& fields = "") {
    return as<v1::HoldRequest>(node, "round: 1 for_ms: 6000 reason: 'writes model.pt' " + fields)
        .status.code();
  }
  void keep_holding(const std::string& node, int seconds) {
    for (int i = 0; i < seconds; ++i) {
      pass(1);
      ASSERT_EQ(hold(node), Code::kOk);
    }
  }
  Answer resume(const std::string& node, const std::string& fields = "") {
    return as<v1::ResumeRequest>(node, "round: 1 " + fields);
  }
  void pass(int seconds) {
    for (int i = 0; i < seconds; ++i) advance(Duration::seconds(1));
    state->runs().check_invariants();
  }
  const rendezvous::Run& run() { return *state->runs().find("job"); }
  const v1::Run& row() { return run().row(); }
  const v1::Member& member(const std::string& name) { return run().nodes().at(name).row; }
  const rendezvous::Job& job() { return *state->jobs().find("job"); }
  v1::JobSummary summary() { return summarize_job(job(), measure_job(job(), now, Compat::kNone), false); }
  uint64_t stored_attempt() { return state->store().attempt_of("job"); }

  std::string config;
};

// ---- Holds

TEST_F(LostContact, TheCauseIsFinalWhenTheOtherNodesHoldForAReason) {
  start();
  send<v1::FailRequest>("run: 'job' node: 'b' round: 1");
  hold("a", "reason: ''");
  EXPECT_NE(row().cause_final_us(), 0);
  hold("a");
  EXPECT_EQ(row().cause_final_us(), 0);
}

TEST_F(LostContact, AHoldDoesNotAffectARunningRound) {
  start();
  const uint64_t serial = row().serial();
  EXPECT_EQ(hold("a"), Code::kOk);
  pass(10);
  EXPECT_EQ(row().serial(), serial);
  EXPECT_EQ(hold("a", "incarnation: 2"), Code::kFailedPrecondition);
  EXPECT_EQ(hold("a", "round: 2"), Code::kFailedPrecondition);
  EXPECT_EQ(hold("c"), Code::kFailedPrecondition);
}

TEST_F(LostContact, NoAgentTimesOutDuringAHoldOrAtItsEnd) {
  start("min_nodes: 2 join_timeout_ms: 2000 rejoin_ms: 0");
  join("b", "after_round: 1");
  keep_holding("a", 100);
  EXPECT_THAT(run().waiting_for(), testing::HasSubstr("node a (writes model.pt), which holds"));
  EXPECT_THAT(summary().why(), testing::HasSubstr("node a (writes model.pt), which holds"));
  restart();
  pass(10);
  EXPECT_EQ(member("b").state(), v1::WAITING);
  pass(4);
  EXPECT_EQ(member("b").gone_code(), static_cast<int>(Code::kDeadlineExceeded));
}

TEST_F(LostContact, ANodeMayRejoinAfterItsHold) {
  start();
  join("b", "after_round: 1");
  keep_holding("a", 100);
  pass(10);
  EXPECT_EQ(row().last_round(), 1U);
  pass(1);
  EXPECT_EQ(row().last_round(), 2U);
}

TEST_F(LostContact, AHoldOutlastsALossAReopeningAndANewAgent) {
  start("abandon_ms: 2000");
  lose("a");
  lose("b");
  keep_holding("a", 10);
  EXPECT_EQ(row().state(), v1::FORMING);
  send<v1::CloseRequest>("run: 'job'");
  send<v1::ReopenRequest>("run: 'job'");
  join("a", "node {incarnation: 2}");
  join("b", "node {incarnation: 2}");
  pass(5);
  EXPECT_EQ(row().last_round(), 1U);
  pass(1);
  EXPECT_EQ(row().last_round(), 2U);
}

TEST_F(LostContact, AJoinALeaveAndATakeOverEndAHoldForGood) {
  config = "min_nodes: 4 max_nodes: 4";
  for (const char* node : {"a", "b", "c", "d"}) join(node);
  for (const char* node : {"a", "b", "c", "d"}) hold(node);
  lose("b");
  join("a", "after_round: 1");
  as<v1::LeaveRequest>("b");
  join("c", "node {incarnation: 2} take_over: true");
  join("d", "take_over: true");  // a late copy of its first join
  for (const char* node : {"a", "b", "c"}) EXPECT_EQ(hold(node), Code::kFailedPrecondition) << node;
  EXPECT_EQ(run().counts().holding, 1U);
}

TEST_F(LostContact, ADowngradeKeepsTheTimeOfAHold) {
  start();
  hold("a");
  lose("a");
  join("b", "after_round: 1");
  change_version(ClusterVersion::k6);
  EXPECT_EQ(hold("a"), Code::kUnimplemented);
  pass(5);
  EXPECT_EQ(row().last_round(), 1U);
  pass(1);
  EXPECT_EQ(row().last_round(), 2U);
}

// ---- The fence

TEST_F(LostContact, ASilentAgentIsLeftOutOnlyAfterItsFence) {
  start("heartbeat_ms: 150000 join_timeout_ms: 100000");
  join("b", "after_round: 1");
  pass(158);
  EXPECT_EQ(row().last_round(), 1U);
  pass(1);
  EXPECT_EQ(row().last_round(), 2U);
}

TEST_F(LostContact, Version6LeavesASilentAgentOutAfterTheTimeToRejoin) {
  change_version(ClusterVersion::k6);
  start("heartbeat_ms: 150000");
  join("b", "after_round: 1");
  pass(60);
  EXPECT_EQ(row().last_round(), 2U);
}

// ---- Interruptions

TEST_F(LostContact, ARoundGoesOnAtNoCostIfAllItsAgentsReturn) {
  start("min_nodes: 2 restart_budget: 1 flap_failures: 1 cool_down_ms: 600000 hang_ms: 30000");
  join("spare");
  const std::string report = "job: 'job' attempt: 1 worker {node: 'a' step: 1}";
  const std::string barrier = "job: 'job' attempt: 1 name: 'b' size: 2 party: ";
  send<v1::ReportRequest>(report);
  send<v1::BarrierRequest>(barrier + "'a'");
  lose("a");
  EXPECT_EQ(summary().culprit(), "a");
  pass(3);
  lose("b");
  pass(60);
  EXPECT_TRUE(send<v1::ReportRequest>(report).status.is_ok());
  EXPECT_EQ(resume("a").what, Answer::What::kWait);
  restart();
  EXPECT_EQ(resume("b").what, Answer::What::kDone);
  pass(20);
  EXPECT_EQ(row().attempt(), 1U);
  EXPECT_EQ(stored_attempt(), 1U);
  EXPECT_EQ(row().failures(), 0U);
  EXPECT_EQ(member("a").failures_us_size() + member("b").excluded_until_us(), 0);
  EXPECT_EQ(member("spare").state(), v1::SPARE);
  EXPECT_EQ(summary().state(), v1::JOB_RUNNING);
  EXPECT_EQ(summary().restarts(), 0U);
  EXPECT_EQ(job().rounds().newest()->culprit(), "");
  EXPECT_NE(send<v1::BarrierRequest>(barrier + "'b'").response, "");
}

TEST_F(LostContact, ACheckpointGoesOnUnlessItHasEndedMeanwhile) {
  start();
  send<v1::MoveRequest>("job: 'job' to: JOB_CHECKPOINTING for_ms: 60000");
  for (const bool ends : {false, true}) {
    lose("a");
    if (ends) send<v1::MoveRequest>("job: 'job' to: JOB_RUNNING");
    resume("a");
    resume("b");
    EXPECT_EQ(summary().state(), ends ? v1::JOB_RUNNING : v1::JOB_CHECKPOINTING);
  }
}

TEST_F(LostContact, AnAgentThatDeclinesEndsTheAttempt) {
  start();
  lose("a");
  resume("b", "declines: true");
  EXPECT_EQ(stored_attempt(), 0U);
  resume("a");
  resume("b");
  EXPECT_EQ(row().state(), v1::FORMING);
  EXPECT_EQ(row().failures(), 1U);
}

TEST_F(LostContact, SparesReplaceAnInterruptedRoundAtOnce) {
  start();
  join("c");
  join("d");
  lose("a");
  lose("b");
  EXPECT_EQ(stored_attempt(), 2U);
}

TEST_F(LostContact, ARoundWithAnOlderAgentIsNotInterrupted) {
  join("a");
  join("b", "traits {resumes: false}");
  lose("a");
  EXPECT_EQ(stored_attempt(), 0U);
}

TEST_F(LostContact, AFinishedNodeNeedNotReturn) {
  start();
  as<v1::LeaveRequest>("b", "finished: true");
  lose("a");
  resume("b", "declines: true");
  resume("a");
  EXPECT_EQ(member("b").state(), v1::DONE);
  as<v1::LeaveRequest>("a", "finished: true");
  EXPECT_TRUE(row().succeeded());
}

TEST_F(LostContact, ALossThatSpendsTheBudgetClosesTheRunAtOnce) {
  start("restart_budget: 0");
  lose("a");
  EXPECT_EQ(summary().state(), v1::JOB_FAILED);
}

TEST_F(LostContact, ADeadJobKeepsItsStoreForADayAtMost) {
  start("abandon_ms: 0");
  lose("a");
  lose("b");
  EXPECT_EQ(stored_attempt(), 1U);
  advance(rendezvous::kInterruptionMax);
  pass(1);
  EXPECT_EQ(stored_attempt(), 0U);
}

TEST_F(LostContact, AnInterruptedSaveDoesNotLeaveTheJobCheckpointing) {
  config = "max_nodes: 1";
  join("a", "agrees_on_saves: true");
  send<v1::SaveRequest>("run: 'job'");
  send<v1::AgreeRequest>("run: 'job' node: 'a' round: 1 save: 1 save_ms: 60000");
  send<v1::MoveRequest>("job: 'job' to: JOB_CHECKPOINTING for_ms: 60000");
  ASSERT_EQ(row().save().phase(), v1::SaveState::SAVING);
  lose("a");
  resume("a");
  EXPECT_EQ(summary().state(), v1::JOB_RUNNING);
}

// ---- Drains and recoveries

TEST_F(LostContact, ADrainMatchesTheAddressAndTheHostFromVersion7On) {
  config = "min_nodes: 4 max_nodes: 4";
  join("a");
  join("b", "node {address: 'host-a'}");
  join("c");
  send<v1::SetDrainRequest>("drained: true nodes: 'host-a'");
  EXPECT_TRUE(member("a").drained() && member("b").drained() && !member("c").drained());
  change_version(ClusterVersion::k6);
  EXPECT_EQ(run().counts().parked, 0U);
  change_version(ClusterVersion::k7);
  EXPECT_TRUE(member("b").drained());
}

TEST_F(LostContact, ARecoveryEndsARoundWithTokensOnceAndAtNoCost) {
  start();
  storage::WriteBatch batch;
  batch.put(std::string(rendezvous::RunBook::kRefoundedRows) + "job", "");
  ASSERT_TRUE(engine.write(batch).is_ok());
  reload(*state, engine);
  pass(1);
  EXPECT_EQ(summary().state(), v1::JOB_RESTARTING);
  EXPECT_EQ(row().failures(), 0U);
  join("a", "after_round: 1");
  join("b", "after_round: 1");
  restart();
  pass(1);
  EXPECT_EQ(row().attempt(), 2U);
}

// ---- Random histories

class RandomContact : public LostContact {
 protected:
  void send_any_request() {
    const std::string node(1, static_cast<char>('a' + random.below(3)));
    const std::string round = "round: " + std::to_string(row().last_round());
    const std::string flag = random.chance(1, 4) ? "true" : "false";
    const uint64_t choice = random.below(30);
    if (choice < 6) return void(join(node, random.chance(3, 4) ? "after_" + round : ""));
    if (choice < 10) return lose(node);
    if (choice < 19) return void(resume(node, round));
    switch (choice) {
      case 19:
        return void(resume(node, round + " declines: true"));
      case 20:
        return void(hold(node, round));
      case 21:
        return void(as<v1::LeaveRequest>(node, "finished: " + flag));
      case 22:
        return void(send<v1::FailRequest>("run: 'job' node: '" + node + "' " + round));
      case 23:
        return void(join(node, "node {incarnation: 2} take_over: " + flag));
      case 24:
        return void(as<v1::Lost>(node, "term: 1 incarnation: 2"));
      case 25:
        return void(send<v1::SetDrainRequest>("nodes: 'host-a' drained: " + flag));
      case 26:
        return void(as<v1::NoticeRequest>(node));
      case 27:
        return void(send<v1::BarrierRequest>("job: 'job' name: 'b' party: 'p' size: 2 attempt: " +
                                             std::to_string(stored_attempt())));
      default:
        if (random.chance(1, 8)) send<v1::MoveRequest>("job: 'job' to: JOB_CANCELLED");
        send<v1::ReopenRequest>("run: 'job'");
    }
  }
  void expect_no_fields_of_version_7() {
    EXPECT_EQ(row().interrupted_attempt() + row().interrupted_us() + row().hold_ended_us(), 0U);
    for (const auto& [name, node] : run().nodes())
      EXPECT_FALSE(node.row.has_traits() || node.row.has_challenger_traits() ||
                   node.row.hold_until_us() != 0 || node.row.released_round() != 0 ||
                   node.row.return_state() != 0);
  }

  Random random{1};
};

TEST_F(RandomContact, TheRunItsJobAndItsStoreAgreeThroughRestartsAndDowngrades) {
  start("restart_budget: 3 join_timeout_ms: 20000 rejoin_ms: 3000 cool_down_ms: 2000");
  int resumed = 0;
  for (int step = 0; step < 20'000 && !HasFailure(); ++step) {
    SCOPED_TRACE(step);
    const uint64_t interrupted = row().interrupted_attempt();
    advance(Duration::millis(static_cast<int64_t>(random.below(2000))));
    send_any_request();
    if (interrupted != 0 && row().attempt() == interrupted) ++resumed;
    if (random.chance(1, version == ClusterVersion::k7 ? 100 : 5))
      change_version(version == ClusterVersion::k7 ? static_cast<ClusterVersion>(random.between(4, 6))
                                                   : ClusterVersion::k7);
    if (random.chance(1, 200)) restart();
    state->runs().check_invariants();
    EXPECT_EQ(stored_attempt(), row().attempt() + row().interrupted_attempt());
    EXPECT_EQ(job().row().attempt(), row().attempt());
    EXPECT_EQ(job().row().interrupted_attempt(), row().interrupted_attempt());
    if (version < ClusterVersion::k7) expect_no_fields_of_version_7();
  }
  EXPECT_GT(resumed, 10);
}

}  // namespace
}  // namespace rallypoint::server
