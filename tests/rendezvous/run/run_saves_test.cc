// Planned saves, notices and drains.
#include <map>
#include <random>
#include <set>
#include <string>
#include <vector>

#include "tests/rendezvous/run/run_replicas.h"
#include "tests/rendezvous/support.h"

namespace rallypoint::rendezvous::testing {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;

template <class Response>
Response response_of(const Answer& answer) {
  EXPECT_THAT(answer, IsDone());
  Response response;
  EXPECT_TRUE(response.ParseFromString(answer.response));
  return response;
}

template <class Request>
Request about_save(const std::string& node, uint64_t round, uint32_t save) {
  Request request;
  request.set_run("job");
  request.set_node(node);
  request.set_round(round);
  request.set_save(save);
  return request;
}

v1::SetDrainRequest drain_request(const std::string& node, bool is_drained) {
  v1::SetDrainRequest request;
  request.add_nodes(node);
  request.set_drained(is_drained);
  return request;
}

/// The nodes a and b run round 1.
class RunSaves : public ::testing::Test, public Story {
 protected:
  void SetUp() override {
    use_version(ClusterVersion::k6);
    nodes(2, 2);
    come("a");
    come("b");
  }
  void use_version(ClusterVersion version) {
    moment.version = version;
    storage::WriteBatch batch;
    book.collect_changes(batch);
    ASSERT_TRUE(engine_.write(batch).is_ok());
    book.set_version(version);
    ASSERT_TRUE(book.load(engine_).is_ok());
  }
  Answer come(const std::string& name, uint64_t after_round = 0) {
    v1::JoinRequest request = join_request(name, 0, after_round);
    request.set_agrees_on_saves(true);
    return send(Kind::kJoin, request);
  }
  Answer ask_for_save() {
    v1::SaveRequest request;
    request.set_run("job");
    return send(Kind::kSave, request);
  }
  Answer notice(const std::string& name, bool saves) {
    v1::NoticeRequest request;
    request.set_run("job");
    request.set_node(name);
    request.set_saves(saves);
    return send(Kind::kNotice, request);
  }
  Answer offer(const std::string& name, uint64_t calls, uint32_t number = 0,
               const std::string& refusal = "") {
    auto request = about_save<v1::AgreeRequest>(name, round(), number != 0 ? number : save().number());
    request.set_calls(calls);
    request.set_save_ms(60'000);
    request.set_refusal(refusal);
    return send(Kind::kAgree, request);
  }
  Answer confirm(const std::string& name) {
    return send(Kind::kConfirm, about_save<v1::ConfirmRequest>(name, round(), save().number()));
  }
  Answer assume(const std::string& name, bool has_exit = false, bool has_quiet_thread = true) {
    auto request = about_save<v1::ConfirmRequest>(name, round(), save().number());
    request.set_is_assumed(true);
    request.set_has_quiet_thread(has_quiet_thread);
    request.set_has_exit(has_exit);
    return send(Kind::kConfirm, request);
  }
  /// Returns whether the nodes are told that their workers go on.
  bool agree() {
    offer("a", 1);
    return response_of<v1::AgreeResponse>(offer("b", 1)).workers_go_on();
  }
  void all_save() {
    offer("a", 1);
    offer("b", 1);
    confirm("a");
    confirm("b");
  }
  Answer finish(const std::string& name) {
    v1::LeaveRequest request;
    request.set_run("job");
    request.set_node(name);
    request.set_finished(true);
    request.set_unless_notice(true);
    return send(Kind::kLeave, request);
  }
  void make_room() {
    v1::ConfigureRequest request;
    request.set_run("job");
    request.mutable_config()->set_max_nodes(3);
    send(Kind::kConfigure, request);
  }
  void drain(const std::string& name, bool is_drained = true) {
    ASSERT_THAT(send(Kind::kSetDrain, drain_request(name, is_drained)), IsDone());
  }
  [[nodiscard]] const v1::Run& row() const { return run().row(); }
  [[nodiscard]] const v1::SaveState& save() const { return row().save(); }

 private:
  storage::MemoryEngine engine_;
};

TEST_F(RunSaves, AllSaveAtTheCallAfterTheHighestOfferAndGoOn) {
  const uint64_t seen = row().serial();
  ask_for_save();
  EXPECT_EQ(told(watch("a", 1, seen)).save(), 1U);
  EXPECT_THAT(offer("a", 41), Waits());
  EXPECT_THAT(offer("a", 99), Waits()) << "a second offer changes nothing";
  EXPECT_EQ(response_of<v1::AgreeResponse>(offer("b", 40)).call(), 42U);
  EXPECT_EQ(response_of<v1::AgreeResponse>(offer("a", 41)).call(), 42U);
  EXPECT_THAT(confirm("a"), Waits());
  EXPECT_THAT(confirm("a"), Waits());
  EXPECT_THAT(confirm("b"), IsDone());
  EXPECT_EQ(save().saved_number(), 1U);
  EXPECT_EQ(row().state(), v1::RUNNING);
}

TEST_F(RunSaves, ALateNodeLearnsTheOutcomeOfAnEarlierSave) {
  ask_for_save();
  offer("a", 5);
  offer("b", 5);
  pass(61);
  EXPECT_THAT(row().save_failure(), HasSubstr("nodes a, b did not save within 60.0 s"));
  ask_for_save();
  offer("b", 9);
  pass(11);
  EXPECT_EQ(row().save_failure(), "node a did not answer within 10.0 s");
  ask_for_save();
  EXPECT_EQ(response_of<v1::AgreeResponse>(offer("a", 5, 1)).call(), 6U);
  EXPECT_EQ(response_of<v1::AgreeResponse>(offer("a", 9, 2)).call(), 0U);
  EXPECT_EQ(save().answers(), 0U);
}

TEST_F(RunSaves, AnOlderAgentRulesSavesOut) {
  join("a", 1);
  come("b", 1);
  EXPECT_THAT(ask_for_save(), FailsWith(Code::kFailedPrecondition, "1 node whose agent cannot agree"));
  drain("b");
  EXPECT_EQ(row().cause(), "node b is drained; nothing was saved: not all agents can agree on a save");
}

TEST_F(RunSaves, NewcomersAreAnnouncedOnlyIfTheSaveIsCalledOff) {
  make_room();
  come("c");
  pass(6);
  ASSERT_EQ(save().phase(), v1::SaveState::AGREEING);
  EXPECT_EQ(told(watch("a", 1, 0)).newcomers(), 0U);
  offer("a", 0, 0, "rank 0 has not called it");
  EXPECT_EQ(told(watch("a", 1, 0)).newcomers(), 1U);
  EXPECT_EQ(save().number(), 1U);
}

TEST_F(RunSaves, TheRoundGoesOnIfTheReasonForTheMoveIsGone) {
  drain("b");
  drain("b", false);
  all_save();
  EXPECT_EQ(row().state(), v1::RUNNING);
}

TEST_F(RunSaves, ANoticeTurnsASaveIntoAMove) {
  ask_for_save();
  offer("a", 1);
  offer("b", 1);
  confirm("a");
  notice("b", true);
  EXPECT_THAT(confirm("b"), FailsWith(Code::kFailedPrecondition, "is over"));
  EXPECT_EQ(row().cause(), "node b was told to stop; all workers saved first");
  EXPECT_EQ(row().failures(), 0U);
}

TEST_F(RunSaves, OneAssumedConfirmationMakesTheSaveAssumed) {
  use_version(ClusterVersion::k8);
  drain("b");
  EXPECT_FALSE(agree());
  assume("a");
  confirm("b");
  EXPECT_EQ(row().cause(),
            "node b is drained; the save is assumed, because a worker did not call job.saved()");
}

TEST_F(RunSaves, AMoveRepeatsASaveThatWasAssumedForWorkersThatGoOn) {
  use_version(ClusterVersion::k8);
  ask_for_save();
  EXPECT_TRUE(agree());
  assume("a");
  notice("b", true);
  EXPECT_EQ(response_of<v1::ConfirmResponse>(confirm("b")).next_save(), 2U);
  EXPECT_EQ(save().saved_number(), 1U);
  EXPECT_FALSE(agree());
  confirm("a");
  confirm("b");
  EXPECT_EQ(row().cause(), "node b was told to stop; all workers saved first");
}

TEST_F(RunSaves, AMoveDoesNotRepeatAnAssumedSaveWhoseWritersHaveEnded) {
  use_version(ClusterVersion::k8);
  ask_for_save();
  EXPECT_TRUE(agree());
  drain("b");
  assume("a", /*has_exit=*/false, /*has_quiet_thread=*/false);
  confirm("b");
  EXPECT_THAT(row().cause(), HasSubstr("node b is drained; the save is assumed"));
}

TEST_F(RunSaves, AMoveDoesNotRepeatAConfirmedSave) {
  use_version(ClusterVersion::k8);
  ask_for_save();
  agree();
  assume("a");
  EXPECT_EQ(response_of<v1::ConfirmResponse>(assume("b")).next_save(), 0U);
  ask_for_save();
  EXPECT_TRUE(agree());
  drain("b");
  confirm("a");
  confirm("b");
  EXPECT_EQ(row().cause(), "node b is drained; all workers saved first");
}

TEST_F(RunSaves, AMoveDoesNotRepeatASaveAfterWhichAWorkerHasExited) {
  use_version(ClusterVersion::k8);
  ask_for_save();
  agree();
  drain("b");
  assume("a", /*has_exit=*/true);
  confirm("b");
  EXPECT_THAT(row().cause(), HasSubstr("node b is drained; the save is assumed"));
}

TEST_F(RunSaves, AnUnconfirmedSaveIsNoSave) {
  use_version(ClusterVersion::k9);
  ask_for_save();
  agree();
  assume("a");
  EXPECT_THAT(response_of<v1::ConfirmResponse>(confirm("b")).failure(), HasSubstr("is not confirmed"));
  EXPECT_EQ(save().phase(), v1::SaveState::CALLED_OFF);
  EXPECT_EQ(save().saved_number(), 0U);
  drain("b");
  EXPECT_FALSE(agree()) << "the move gets a save of its own";
  assume("a");
  confirm("b");
  EXPECT_EQ(row().cause(),
            "node b is drained; the save is not confirmed, because a worker did not call job.saved()");
  EXPECT_EQ(save().saved_number(), 0U);
}

TEST_F(RunSaves, ADrainKnowsWhetherAllWorkersOfThisRoundCanSave) {
  use_version(ClusterVersion::k9);
  const auto can_save = [&](const std::string& name) {
    v1::CanSaveRequest request;
    request.set_run("job");
    request.set_node(name);
    request.set_round(round());
    EXPECT_THAT(send(Kind::kCanSave, request), IsDone());
  };
  const auto saves = [&] {
    v1::PreviewDrainRequest request;
    request.add_nodes("a");
    const Answer answer = book.ask(Kind::kPreviewDrain, request.SerializeAsString());
    return response_of<v1::PreviewDrainResponse>(answer).uses(0).saves();
  };
  can_save("a");
  EXPECT_FALSE(saves());
  can_save("b");
  EXPECT_TRUE(saves());
  come("a", 1);
  come("b", 1);
  ASSERT_EQ(round(), 2U);
  EXPECT_FALSE(saves());
}

TEST_F(RunSaves, VersionSevenKnowsNoAssumedSaves) {
  use_version(ClusterVersion::k8);
  ask_for_save();
  agree();
  assume("a");
  use_version(ClusterVersion::k7);
  EXPECT_EQ(save().assumed_number(), 0U);
  EXPECT_FALSE(save().workers_go_on() || save().has_quiet_thread());
  assume("b");
  ask_for_save();
  EXPECT_FALSE(agree());
  drain("b");
  assume("a");
  assume("b");
  EXPECT_EQ(row().cause(), "node b is drained; all workers saved first");
}

TEST_F(RunSaves, AfterANoticeNoNodeFinishesUntilTheNextRound) {
  come("c");
  notice("b", false);
  EXPECT_EQ(response_of<v1::RunResponse>(finish("a")).run().leaving_node(), "b");
  EXPECT_EQ(row().state(), v1::RUNNING) << "the workers of b may still need the store";
  leave("b");
  finish("a");
  come("a", 1);
  ASSERT_EQ(round(), 2U);
  finish("a");
  finish("c");
  EXPECT_TRUE(row().succeeded());
}

TEST_F(RunSaves, AHeldNodeHearsOfACallOffThatHasEndedItsRound) {
  drain("b");
  offer("a", 3);
  offer("b", 0, 0, "rank 1 has not called it");
  ASSERT_EQ(row().state(), v1::FORMING);
  EXPECT_EQ(response_of<v1::AgreeResponse>(offer("a", 3)).failure(), "on node b, rank 1 has not called it");
}

TEST_F(RunSaves, AFinishedNodeHearsThatItsRoundHasBroken) {
  finish("a");
  touched.clear();
  leave("b");
  EXPECT_THAT(touched, ::testing::Contains(Run::node_key("job", "a")));
}

TEST_F(RunSaves, ANodeThatIsLostAfterItHasRejoinedHasNotFinished) {
  make_room();
  come("c");
  come("a", 1);
  come("b", 1);
  ASSERT_EQ(seats().size(), 3U);
  v1::ConfigureRequest request;
  request.set_run("job");
  request.mutable_config()->set_min_nodes(3);
  send(Kind::kConfigure, request);
  pass(1);
  fail("a", 2);
  come("b", 2);
  lose("b");
  come("c", 2);
  EXPECT_EQ(row().state(), v1::FORMING);
}

TEST_F(RunSaves, NeitherAFailureNorTheLossOfThatNodeCountsAfterANotice) {
  come("c");
  notice("b", true);
  fail("a", 1, "connection reset");
  lose("b");
  EXPECT_EQ(row().ended_kind(), v1::RoundEnd::NODE_LEFT);
  come("a", 1);
  notice("c", true);
  lose("c");
  EXPECT_EQ(row().ended_kind(), v1::RoundEnd::NODE_LEFT);
  EXPECT_EQ(row().failures(), 0U);
  for (const auto& [name, record] : run().nodes())
    EXPECT_EQ(record.row.failures_us_size() + static_cast<int>(record.row.blames()), 0) << name;
}

TEST_F(RunSaves, ADrainedNodeGetsNoSeatAndStopsNoRoundWhenItReturns) {
  come("c");
  promise("a", 5000);
  drain("b");
  EXPECT_EQ(save().number(), 0U) << "an announced checkpoint comes first";
  pass(5);
  all_save();
  come("a", 1);
  come("b", 1);
  EXPECT_THAT(seats(), ElementsAre("a", "c"));
  restart("b");
  lose("b");
  drain("b", false);
  pass(100);
  EXPECT_EQ(row().state(), v1::RUNNING);
  EXPECT_EQ(save().number(), 1U);
}

TEST_F(RunSaves, ADrainReachesTheFurtherAgentsOfAHostButNoOtherHost) {
  for (const auto& [name, address] : {std::pair("gpu_1", "gpu"), {"gpu_2", "gpu_2"}, {"gpu_x", "gpu"}}) {
    v1::JoinRequest request = join_request(name);
    request.mutable_node()->set_address(address);
    send(Kind::kJoin, request);
  }
  drain("gpu");
  EXPECT_TRUE(run().nodes().at("gpu_1").is_parked());
  EXPECT_EQ(run().counts().parked, 1U);

  v1::PreviewDrainRequest request;
  for (const char* node : {"a", "gpu", "typo"}) request.add_nodes(node);
  const auto preview =
      response_of<v1::PreviewDrainResponse>(book.ask(Kind::kPreviewDrain, request.SerializeAsString()));
  ASSERT_EQ(preview.uses_size(), 1);
  EXPECT_THAT((std::vector{preview.uses(0).seated(), preview.uses(0).waiting(), preview.uses(0).remaining()}),
              ElementsAre(1, 1, 3));
  EXPECT_THAT(preview.unused(), ElementsAre("typo"));
}

TEST_F(RunSaves, ADowngradeLeavesNoTraceOfSavesAndDrains) {
  drain("b");
  offer("a", 1);
  notice("a", true);
  use_version(ClusterVersion::k5);
  pass(1);
  const auto newest_field = [](const google::protobuf::Message& message) {
    std::vector<const google::protobuf::FieldDescriptor*> fields;
    message.GetReflection()->ListFields(message, &fields);
    return fields.back()->number();
  };
  EXPECT_LT(newest_field(row()), v1::Run::kLeavingNodeFieldNumber);
  for (const auto& [name, record] : run().nodes())
    EXPECT_LT(newest_field(record.row), v1::Member::kDrainedFieldNumber) << name;
  EXPECT_THAT(response_of<v1::ListDrainsResponse>(book.ask(Kind::kListDrains, "")).drains(),
              ::testing::IsEmpty());
  use_version(ClusterVersion::k6);
  EXPECT_THAT(offer("b", 1, 1), FailsWith(Code::kNotFound, "is not known"));
}

/// Sends random requests to replicas, and keeps what the nodes are told.
class RandomSaves {
 public:
  explicit RandomSaves(uint64_t seed) : random_(seed) {
    moment_.version = ClusterVersion::k6;
    replicas_.change_version(moment_.version);
  }

  void step() {
    const std::string node(1, static_cast<char>('a' + below(3)));
    const Run* run = replicas_.book().find("job");
    const uint64_t choice = run == nullptr ? 0 : below(100);
    if (choice < 20) return join(node, run);
    const uint32_t save = run->row().save().number() - (below(8) == 0 ? 1 : 0);
    if (choice < 55) return offer(node, run->row().last_round(), save);
    if (choice < 80)
      return void(send(Kind::kConfirm, about_save<v1::ConfirmRequest>(node, run->row().last_round(), save)));
    if (choice < 86) return void(send(Kind::kSave, of_job<v1::SaveRequest>()));
    if (choice < 91) return void(send(Kind::kSetDrain, drain_request(node, below(4) == 0)));
    if (choice < 94) return leave(node, choice == 93);
    if (choice < 96) return replicas_.load_anew();
    moment_.now = moment_.now + Duration::seconds(6);
    replicas_.advance(moment_, touched_);
  }
  [[nodiscard]] size_t agreements() const {
    return static_cast<size_t>(std::ranges::count_if(told_, [](auto& call) { return call.second != 0; }));
  }

 private:
  uint64_t below(uint64_t bound) { return random_() % bound; }
  template <class Request>
  static Request of_job() {
    Request request;
    request.set_run("job");
    return request;
  }
  Answer send(Kind kind, const google::protobuf::Message& request) {
    return replicas_.apply(kind, request.SerializeAsString(), moment_, touched_);
  }
  void join(const std::string& node, const Run* run) {
    auto request = of_job<v1::JoinRequest>();
    request.mutable_node()->set_name(node);
    request.mutable_node()->set_incarnation(1);
    request.mutable_node()->set_local_world_size(1);
    request.mutable_config()->set_min_nodes(2);
    request.mutable_config()->set_max_nodes(3);
    request.mutable_config()->set_last_call_ms(0);
    request.set_agrees_on_saves(true);
    if (run != nullptr && run->row().state() == v1::FORMING) request.set_after_round(run->row().last_round());
    send(Kind::kJoin, request);
  }
  void leave(const std::string& node, bool gives_notice) {
    auto notice = of_job<v1::NoticeRequest>();
    notice.set_node(node);
    notice.set_saves(true);
    auto leave = of_job<v1::LeaveRequest>();
    leave.set_node(node);
    gives_notice ? send(Kind::kNotice, notice) : send(Kind::kLeave, leave);
  }
  void offer(const std::string& node, uint64_t round, uint32_t save) {
    auto request = about_save<v1::AgreeRequest>(node, round, save);
    const auto first = offers_[save].find(node);
    request.set_calls(first != offers_[save].end() ? first->second : below(100));
    request.set_save_ms(10'000);
    if (below(20) == 0) request.set_refusal("no");
    const Answer answer = send(Kind::kAgree, request);
    if (!answer.status.is_ok()) return;
    const v1::Member& row = replicas_.book().find("job")->nodes().contains(node)
                                ? replicas_.book().find("job")->nodes().at(node).row
                                : v1::Member::default_instance();
    if (row.offered_save() == save) offers_[save].emplace(node, request.calls());
    if (answer.what == Answer::What::kWait) return;
    const uint64_t call = response_of<v1::AgreeResponse>(answer).call();
    EXPECT_EQ(told_.emplace(save, call).first->second, call) << "a split in save " << save;
    for (const auto& [name, calls] : offers_[save]) EXPECT_TRUE(call == 0 || call > calls) << name;
  }

  std::mt19937_64 random_;
  Replicas replicas_;
  Moment moment_{Instant{1'000'000}, 1, 1};
  std::set<std::string> touched_;
  std::map<uint32_t, std::map<std::string, uint64_t>> offers_;  ///< by save and node
  std::map<uint32_t, uint64_t> told_;                           ///< the first answer about each save
};

TEST(RandomSavesTest, AllNodesHearOneCallThatNoneHasPassed) {
  size_t agreements = 0;
  for (uint64_t seed = 1; seed <= 8 && !HasFailure(); ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    RandomSaves saves(seed);
    for (int i = 0; i < 1000; ++i) saves.step();
    agreements += saves.agreements();
  }
  EXPECT_GT(agreements, 50U);
}

}  // namespace
}  // namespace rallypoint::rendezvous::testing
