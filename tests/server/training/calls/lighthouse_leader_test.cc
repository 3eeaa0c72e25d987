// LighthouseLeader with a real state machine. The test does the work of Raft and of the members.
#include "server/training/calls/lighthouse_leader.h"

#include "server/training/state/training_state.h"
#include "tests/server/state/support.h"

namespace rallypoint::server {
namespace {

class LighthouseLeading : public testing::Test {
 protected:
  static constexpr NodeId kLeader{1};
  static constexpr NodeId kFollower{2};

  LighthouseLeading() {
    apply({registration(kLeader, 9)});
    proposals.set_incarnation(1);
    leader.set_term(term, now);
  }

  void apply(const std::vector<Bytes>& commands) {
    const Bytes payload = encode_entry({now, 1'700'000'000'000'000'000}, commands, ClusterVersion::k5);
    Effects effects;
    const raft::Entry entry{term, machine->applied().index + 1, raft::EntryKind::kCommand, payload};
    ASSERT_TRUE(machine->apply(entry, effects).is_ok());
  }
  void commit() {
    apply(proposals.take(now));
    step();
  }
  void confirm() {
    leader.confirmed(leader.start_confirming(now));
    step();
  }
  void elect() { leader.set_term(++term, now); }
  /// The leader runs, and the members repeat nothing.
  void pass(int tenths_of_seconds) {
    for (int i = 0; i < tenths_of_seconds; ++i) {
      now = now + Duration::millis(100);
      leader.set_term(term, now);
      step();
    }
  }
  void step() {
    leader.step(*machine, now, 1);
    for (const auto& [to, bytes] : leader.take_answers()) {
      v1::LighthouseAnswers parsed;
      ASSERT_TRUE(parsed.ParseFromString(bytes.to_string()));
      for (const auto& answer : parsed.answers())
        for (const uint64_t id : answer.ids())
          if (!answer.is_waiting()) answers.emplace(id, answer);
    }
  }

  template <class Request>
  uint64_t send(rendezvous::Kind kind, Request request, const std::string& job = "job") {
    request.set_job(job);
    request.mutable_settings()->set_min_replicas(1);
    v1::LighthouseQuestions questions;
    auto& question = *questions.add_questions();
    question.set_id(++last_id);
    question.set_kind(static_cast<uint32_t>(kind));
    question.set_request(request.SerializeAsString());
    leader.on_questions(kFollower, Bytes(questions.SerializeAsString()), *machine, now);
    return last_id;
  }
  uint64_t ask(const std::string& replica_id, uint64_t call, const std::string& job = "job",
               size_t bytes = 0) {
    v1::TorchftMember member;
    member.set_replica_id(replica_id);
    member.set_address(std::string(bytes, 'x'));
    v1::QuorumRequest request;
    request.set_member(member.SerializeAsString());
    request.set_call(call);
    return send(rendezvous::Kind::kQuorum, request, job);
  }
  v1::HeartbeatResponse beat(const std::string& replica_id, const v1::QuorumResponse* last = nullptr) {
    v1::HeartbeatRequest request;
    request.set_replica_id(replica_id);
    if (last != nullptr) *request.mutable_last_quorum() = *last;
    const uint64_t id = send(rendezvous::Kind::kReplicaHeartbeat, request);
    step();
    v1::HeartbeatResponse response;
    EXPECT_TRUE(response.ParseFromString(answers.at(id).response()));
    return response;
  }
  /// Has the id 0 if the question has no answer yet.
  v1::QuorumResponse quorum_of(uint64_t id) {
    step();
    v1::QuorumResponse quorum;
    if (answers.contains(id)) quorum.ParseFromString(answers.at(id).response());
    return quorum;
  }
  /// The calls are 100 and 200.
  v1::QuorumResponse form_first_quorum() {
    ask("a", 100);
    const uint64_t id = ask("b", 200);
    step();
    commit();
    return quorum_of(id);
  }

  std::unique_ptr<StateMachine> machine = open_machine(std::make_shared<storage::MemoryEngine>());
  Proposals proposals{kLeader};
  LighthouseLeader leader{proposals};
  Term term{1};
  Instant now{10'000'000};
  uint64_t last_id = 0;
  std::map<uint64_t, v1::LighthouseAnswers::Answer> answers;
};

TEST_F(LighthouseLeading, ANewIdIsCommittedBeforeAnybodyHearsIt) {
  const uint64_t before = rally_of(*machine).digest();
  const uint64_t id = ask("a", 100);
  step();
  confirm();
  EXPECT_EQ(quorum_of(id).quorum_id(), 0);
  commit();
  EXPECT_EQ(quorum_of(id).quorum_id(), 1);
  EXPECT_NE(rally_of(*machine).digest(), before);
}

TEST_F(LighthouseLeading, AnUnchangedQuorumNeedsALaterReadIndexAndNoEntry) {
  form_first_quorum();
  ask("a", 101);
  ask("b", 201);
  step();
  const uint64_t earlier = leader.start_confirming(now);
  leader.confirmed(earlier);
  step();
  ask("a", 102);
  const uint64_t id = ask("b", 202);
  step();
  leader.confirmed(earlier);
  EXPECT_EQ(quorum_of(id).quorum_id(), 0);
  EXPECT_TRUE(proposals.take(now).empty());
  confirm();
  EXPECT_EQ(quorum_of(id).quorum_id(), 1);
}

TEST_F(LighthouseLeading, ALostRecordIsProposedAgainAndCountsOnce) {
  const uint64_t id = ask("a", 100);
  step();
  std::vector<Bytes> commands = proposals.take(now);
  pass(10);
  for (const Bytes& again : proposals.take(now)) commands.push_back(again);
  ASSERT_EQ(commands.size(), 2U);
  apply(commands);
  EXPECT_EQ(quorum_of(id).quorum_id(), 1);
}

TEST_F(LighthouseLeading, ACallThatComesAgainGetsTheSameAnswer) {
  const v1::QuorumResponse quorum = form_first_quorum();
  EXPECT_EQ(quorum_of(ask("a", 100)).SerializeAsString(), quorum.SerializeAsString());
  const uint64_t next = ask("b", 201);
  step();
  confirm();
  EXPECT_EQ(quorum_of(next).quorum_id(), 0) << "a has not asked for the next step";
}

TEST_F(LighthouseLeading, ANewLeaderCountsTheLastQuorumAsAliveAtFirst) {
  form_first_quorum();
  elect();
  pass(30);
  const uint64_t id = ask("a", 101);
  pass(19);
  commit();
  EXPECT_EQ(quorum_of(id).quorum_id(), 0);
  pass(1);
  commit();
  EXPECT_EQ(quorum_of(id).quorum_id(), 2);
  EXPECT_EQ(quorum_of(id).participants_size(), 1);
}

TEST_F(LighthouseLeading, ANewLeaderPassesOnAQuorumThatOnlySomeHaveGot) {
  const v1::QuorumResponse quorum = form_first_quorum();
  elect();
  const uint64_t id = ask("b", 200);
  const v1::HeartbeatResponse response = beat("a");
  ASSERT_EQ(response.open_calls_size(), 1);
  EXPECT_EQ(response.open_calls(0), 200U);

  v1::QuorumResponse outdated = quorum;
  outdated.set_quorum_id(7);
  beat("a", &outdated);
  EXPECT_EQ(quorum_of(id).quorum_id(), 0);
  EXPECT_EQ(beat("a", &quorum).open_calls_size(), 0);
  EXPECT_EQ(quorum_of(id).SerializeAsString(), quorum.SerializeAsString());
}

TEST_F(LighthouseLeading, NoReplicaDiesWhileTheLeaderIsPaused) {
  form_first_quorum();
  now = now + Duration::seconds(30);
  leader.set_term(term, now);
  const uint64_t id = ask("a", 101);
  step();
  commit();
  EXPECT_EQ(quorum_of(id).quorum_id(), 0);
}

TEST_F(LighthouseLeading, AFullLeaderRefusesNewJobsAndServesRunningOnes) {
  form_first_quorum();
  uint64_t refused = 0;
  for (int i = 0; i < 2000 && refused == 0; ++i) {
    const std::string job = "large-" + std::to_string(i);
    const uint64_t id = ask("a", 100, job, 60'000);
    if (i % 100 == 0) step();
    if (answers.contains(id)) refused = id;
  }
  ASSERT_NE(refused, 0U);
  EXPECT_EQ(answers.at(refused).code(), static_cast<uint32_t>(Code::kResourceExhausted));
  ask("a", 101);
  const uint64_t id = ask("b", 201);
  step();
  confirm();
  EXPECT_EQ(quorum_of(id).quorum_id(), 1);

  commit();
  pass(70);
  const uint64_t later = ask("a", 100, "later");
  step();
  commit();
  EXPECT_EQ(quorum_of(later).quorum_id(), 1) << "the silent jobs have made room";
}

}  // namespace
}  // namespace rallypoint::server
