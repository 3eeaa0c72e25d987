// Calls of rallypoint.v1 on a cluster of node loops: through the log, by a read index, and held at the member that took
// them until somebody touches what they wait for.
#include <gmock/gmock.h>

#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/store.pb.h"
#include "rendezvous/store/store_request.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

using testing::HasSubstr;

v1::StoreRequest request_of(v1::StoreOperation operation, const std::vector<std::string>& keys, const std::vector<std::string>& values = {}, int64_t amount = 0) {
  v1::StoreRequest request;
  request.set_run("job");
  request.set_operation(operation);
  for (const std::string& key : keys) request.add_keys(key);
  for (const std::string& value : values) request.add_values(value);
  request.set_amount(amount);
  return request;
}

class RallyCalls : public ::testing::Test {
 protected:
  void SetUp() override { ASSERT_TRUE(nodes.settle()); }

  static uint64_t call(TestNode& node, const v1::StoreRequest& request, Duration timeout = {}) {
    return node.ask(RallyCall{{}, rendezvous::Kind::kStoreCall, Bytes(request.SerializeAsString()), rendezvous::must_log(request), timeout});
  }
  static uint64_t call_once(TestNode& node, const v1::StoreRequest& request, const std::string& key, const KeySession& session = {}) {
    return node.ask(RallyCall{{}, rendezvous::Kind::kStoreCall, Bytes(request.SerializeAsString()), rendezvous::must_log(request), {}, key, false, false, session});
  }
  static std::string answer(const TestNode& node, uint64_t token) {
    const auto it = node.answers.by_token.find(token);
    if (it == node.answers.by_token.end()) return "none";
    EXPECT_EQ(it->second.size(), 1u) << "answered more than once";
    if (const auto* status = std::get_if<Status>(&it->second.front().body)) return status->to_string();
    v1::StoreResponse response;
    EXPECT_TRUE(response.ParseFromString(std::get<Bytes>(it->second.front().body).to_string()));
    return response.values_size() > 0 ? response.values(0) : response.found() ? "found" : "-";
  }
  std::string wait_for(TestNode& node, uint64_t token) {
    EXPECT_TRUE(nodes.run_until([&] { return node.answered(token); }));
    return answer(node, token);
  }

  TestNodes nodes{{1, 2, 3}};
};

TEST_F(RallyCalls, EveryMemberTakesThemAndReadsAreLinearizable) {
  const uint64_t written = call(nodes.follower(), request_of(v1::STORE_SET, {"k"}, {"v"}));
  EXPECT_EQ(wait_for(nodes.follower(), written), "-");
  for (auto& node : nodes.nodes) EXPECT_EQ(wait_for(*node, call(*node, request_of(v1::STORE_GET, {"k"}))), "v");
}

TEST_F(RallyCalls, AWaitIsHeldUntilTheKeyIsThere) {
  TestNode& follower = nodes.follower();
  const uint64_t waits = call(follower, request_of(v1::STORE_GET, {"k"}));
  nodes.run(Duration::seconds(60));
  EXPECT_FALSE(follower.answered(waits)) << "no time ends what its caller did not end";
  const uint64_t entries = nodes.leader()->loop->view().commit_index;
  call(*nodes.leader(), request_of(v1::STORE_SET, {"other"}, {"x"}));
  nodes.run(Duration::seconds(1));
  EXPECT_FALSE(follower.answered(waits));
  call(*nodes.leader(), request_of(v1::STORE_SET, {"k"}, {"v"}));
  EXPECT_EQ(wait_for(follower, waits), "v");
  EXPECT_LE(nodes.leader()->loop->view().commit_index, entries + 2) << "waiting costs no log entry";
}

TEST_F(RallyCalls, AHeldCallOutlivesTheLeader) {
  TestNode& follower = nodes.follower();
  const uint64_t waits = call(follower, request_of(v1::STORE_WAIT, {"k"}));
  nodes.run(Duration::seconds(1));
  nodes.leader()->stopped = true;
  const uint64_t written = call(follower, request_of(v1::STORE_ADD, {"k"}, {}, 4));
  EXPECT_EQ(wait_for(follower, waits), "found");
  EXPECT_EQ(wait_for(follower, written), "4") << "once, however often it was proposed";
}

TEST_F(RallyCalls, ACallerThatGivesUpHearsForWhat) {
  TestNode& follower = nodes.follower();
  const uint64_t waits = call(follower, request_of(v1::STORE_WAIT, {"k"}), Duration::seconds(3));
  nodes.run(Duration::millis(2500));
  EXPECT_FALSE(follower.answered(waits));
  nodes.run(Duration::millis(500));
  EXPECT_THAT(answer(follower, waits), HasSubstr("DeadlineExceeded: timed out waiting for key 'k' of run 'job'"));
  call(follower, request_of(v1::STORE_SET, {"k"}, {"v"}));
  nodes.run(Duration::seconds(1));
  EXPECT_EQ(follower.answers.by_token[waits].size(), 1u);
}

TEST_F(RallyCalls, WhoIsGoneIsForgotten) {
  TestNode& follower = nodes.follower();
  const uint64_t pops = call(follower, request_of(v1::STORE_QUEUE_POP, {"q"}));
  nodes.run(Duration::seconds(1));
  std::vector<Request> batch;
  batch.emplace_back(CancelCall{{&follower.answers, pops}});
  follower.post(std::move(batch));
  call(follower, request_of(v1::STORE_QUEUE_PUSH, {"q"}, {"item"}));
  nodes.run(Duration::seconds(1));
  EXPECT_FALSE(follower.answered(pops));
  EXPECT_EQ(wait_for(follower, call(follower, request_of(v1::STORE_QUEUE_POP, {"q"}))), "item") << "it took nothing with it";
}

TEST_F(RallyCalls, AnItemWakesAllAndGoesToOne) {
  std::vector<std::pair<TestNode*, uint64_t>> pops;
  for (auto& node : nodes.nodes) pops.emplace_back(node.get(), call(*node, request_of(v1::STORE_QUEUE_POP, {"q"})));
  nodes.run(Duration::seconds(1));
  for (const std::string item : {"a", "b", "c"}) {
    call(nodes.follower(), request_of(v1::STORE_QUEUE_PUSH, {"q"}, {item}));
    nodes.run(Duration::seconds(1));
    size_t got = 0;
    for (const auto& [node, token] : pops) got += answer(*node, token) == item ? 1 : 0;
    EXPECT_EQ(got, 1u) << item;
  }
}

TEST_F(RallyCalls, AWriteSentAgainWithItsKeyIsDoneOnceAndGetsTheFirstAnswer) {
  const auto add = request_of(v1::STORE_ADD, {"k"}, {}, 4);
  EXPECT_EQ(wait_for(nodes.follower(), call_once(nodes.follower(), add, "once")), "4");
  EXPECT_EQ(wait_for(*nodes.leader(), call(*nodes.leader(), request_of(v1::STORE_ADD, {"k"}, {}, 1))), "5");
  for (auto& node : nodes.nodes) EXPECT_EQ(wait_for(*node, call_once(*node, add, "once")), "4") << "the first answer, not the present sum";
  EXPECT_EQ(wait_for(nodes.follower(), call(nodes.follower(), request_of(v1::STORE_GET, {"k"}))), "5");
  EXPECT_EQ(wait_for(nodes.follower(), call_once(nodes.follower(), add, "twice")), "9");
}

TEST_F(RallyCalls, AKeyOfAnotherRequestIsRefused) {
  wait_for(nodes.follower(), call_once(nodes.follower(), request_of(v1::STORE_ADD, {"k"}, {}, 4), "once"));
  EXPECT_THAT(wait_for(*nodes.leader(), call_once(*nodes.leader(), request_of(v1::STORE_ADD, {"k"}, {}, 5), "once")), HasSubstr("InvalidArgument"));
  EXPECT_EQ(wait_for(nodes.follower(), call(nodes.follower(), request_of(v1::STORE_GET, {"k"}))), "4");
}

TEST_F(RallyCalls, AHeldTakeSentAgainThroughAnotherMemberTakesOneItem) {
  const auto pop = request_of(v1::STORE_QUEUE_POP, {"q"});
  std::vector<std::pair<TestNode*, uint64_t>> pops;
  for (auto& node : nodes.nodes) pops.emplace_back(node.get(), call_once(*node, pop, "take"));
  nodes.run(Duration::seconds(1));
  wait_for(nodes.follower(), call(nodes.follower(), request_of(v1::STORE_QUEUE_PUSH, {"q"}, {"a", "b"})));
  for (const auto& [node, token] : pops) EXPECT_EQ(wait_for(*node, token), "a");
  EXPECT_EQ(wait_for(nodes.follower(), call(nodes.follower(), pop)), "b");
}

TEST_F(RallyCalls, ATakeSentAgainGetsWhatItTookThoughNothingIsLeft) {
  wait_for(nodes.follower(), call(nodes.follower(), request_of(v1::STORE_QUEUE_PUSH, {"q"}, {"a"})));
  const auto pop = request_of(v1::STORE_QUEUE_POP, {"q"});
  for (auto& node : nodes.nodes) EXPECT_EQ(wait_for(*node, call_once(*node, pop, "take")), "a");
}

TEST_F(RallyCalls, ACallOfASessionIsNeverExecutedTwice) {
  ASSERT_TRUE(nodes.run_until([&] { return nodes.leader() != nullptr && nodes.leader()->loop->machine().cluster_version() >= ClusterVersion::k2; }));
  TestNode &follower = nodes.follower(), &leader = *nodes.leader();
  const auto append = [](const char* text) { return request_of(v1::STORE_APPEND, {"k"}, {text}); };
  wait_for(follower, call_once(follower, append("a"), "s/1", {1, {}}));
  wait_for(leader, call_once(leader, append("a"), "s/1", {1, Duration::seconds(1)}));
  wait_for(follower, call_once(follower, append("b"), "s/2", {2, {}}));
  EXPECT_THAT(wait_for(leader, call_once(leader, append("a"), "s/1", {1, {}})), HasSubstr("DeadlineExceeded: rallypoint: the outcome of this write is unknown"));
  EXPECT_EQ(wait_for(leader, call(leader, request_of(v1::STORE_GET, {"k"}))), "ab");
}

TEST_F(RallyCalls, ALateFirstTryTakesNothingAfterItsRetryFoundTheQueueEmpty) {
  ASSERT_TRUE(nodes.run_until([&] { return nodes.leader()->loop->machine().cluster_version() >= ClusterVersion::k2; }));
  TestNode& node = nodes.follower();
  auto pop = request_of(v1::STORE_QUEUE_POP, {"q"});
  pop.set_no_wait(true);
  EXPECT_EQ(wait_for(node, call_once(node, pop, "s/1", {1, Duration::seconds(1)})), "-");
  EXPECT_EQ(wait_for(node, call_once(node, pop, "plain")), "-");
  wait_for(node, call(node, request_of(v1::STORE_QUEUE_PUSH, {"q"}, {"a"})));
  EXPECT_EQ(wait_for(node, call_once(node, pop, "s/1", {1, {}})), "-");
  EXPECT_EQ(wait_for(node, call_once(node, pop, "plain")), "-");
  EXPECT_EQ(wait_for(node, call(node, pop)), "a");
}

TEST_F(RallyCalls, ARepeatedPopWhoseAnswerIsLostSaysSoThoughTheQueueIsEmpty) {
  ASSERT_TRUE(nodes.run_until([&] { return nodes.leader()->loop->machine().cluster_version() >= ClusterVersion::k2; }));
  TestNode& node = nodes.follower();
  auto pop = request_of(v1::STORE_QUEUE_POP, {"q"});
  wait_for(node, call(node, request_of(v1::STORE_QUEUE_PUSH, {"q"}, {"a", "b"})));
  EXPECT_EQ(wait_for(node, call_once(node, pop, "s/1", {1, {}})), "a");
  EXPECT_EQ(wait_for(node, call_once(node, pop, "s/2", {2, {}})), "b");
  for (const bool no_wait : {true, false}) {
    pop.set_no_wait(no_wait);
    EXPECT_THAT(wait_for(node, call_once(node, pop, "s/1", {1, Duration::seconds(1)})), HasSubstr("the outcome of this write is unknown"));
  }
}

TEST_F(RallyCalls, ARepeatedPopTakesNoSecondItemIfTheFirstAnswerIsDroppedJustBeforeIt) {
  StateSettings settings;
  settings.v3.answers.answers_max = 1;
  TestNodes forgetful({1, 2, 3}, [&](uint64_t) { return settings; });
  ASSERT_TRUE(forgetful.settle());
  TestNode& node = *forgetful.leader();
  const uint64_t push = call(node, request_of(v1::STORE_QUEUE_PUSH, {"q"}, {"a", "b", "c"}));
  ASSERT_TRUE(forgetful.run_until([&] { return node.answered(push) && node.loop->machine().cluster_version() >= ClusterVersion::k2; }));
  const auto pop = request_of(v1::STORE_QUEUE_POP, {"q"});
  const uint64_t first = call_once(node, pop, "s/1", {1, {}});
  call_once(node, pop, "other/1", {1, {}});
  const uint64_t retry = call_once(node, pop, "s/1", {1, Duration::seconds(1)});
  ASSERT_TRUE(forgetful.run_until([&] { return node.answered(retry); }));
  EXPECT_EQ(answer(node, first), "a");
  EXPECT_THAT(answer(node, retry), HasSubstr("the outcome of this write is unknown"));
}

/// Both members hold it, proposed before there was anything to take: what was kept then is that it waits.
TEST_F(RallyCalls, ATakeThatCameTooLateIsOnceAllTheSame) {
  auto pop = request_of(v1::STORE_QUEUE_POP, {"q"});
  const auto at_once = [&](TestNode& node) {
    return node.ask(RallyCall{{}, rendezvous::Kind::kStoreCall, Bytes(pop.SerializeAsString()), true, {}, "take"});
  };
  TestNode &follower = nodes.follower(), &leader = *nodes.leader();
  const uint64_t first = at_once(follower), second = at_once(leader);
  nodes.run(Duration::seconds(1));
  EXPECT_FALSE(follower.answered(first));
  EXPECT_FALSE(leader.answered(second));
  wait_for(follower, call(follower, request_of(v1::STORE_QUEUE_PUSH, {"q"}, {"a", "b"})));
  EXPECT_EQ(wait_for(follower, first), "a");
  EXPECT_EQ(wait_for(leader, second), "a");
  EXPECT_EQ(wait_for(follower, at_once(follower)), "a");
}

TEST_F(RallyCalls, WithoutAQuorumNobodyIsAnsweredFromAnOldState) {
  TestNode& leader = *nodes.leader();
  EXPECT_EQ(wait_for(leader, call(leader, request_of(v1::STORE_SET, {"k"}, {"old"}))), "-");
  leader.cut_off = true;
  const uint64_t read = call(leader, request_of(v1::STORE_GET, {"k"}), Duration::seconds(3));
  const uint64_t written = call(leader, request_of(v1::STORE_SET, {"k"}, {"lost"}), Duration::seconds(3));
  ASSERT_TRUE(nodes.run_until([&] { return nodes.leader() != nullptr; }));
  nodes.run(Duration::seconds(4));
  EXPECT_THAT(answer(leader, read), HasSubstr("Unavailable"));
  EXPECT_THAT(answer(leader, written), HasSubstr("OutcomeUnknown"));
  EXPECT_EQ(wait_for(*nodes.leader(), call(*nodes.leader(), request_of(v1::STORE_GET, {"k"}))), "old");
}

/// Where nothing else happens the members sleep for ten ticks at a time.
TEST_F(RallyCalls, ADeathIsToldWhenItsTimeIsUpHoweverQuietTheClusterIs) {
  for (int phase = 0; phase < 10; ++phase) {
    const std::string run = "job" + std::to_string(phase);
    std::map<std::string, uint64_t> joins, watches;
    TestNode& member = nodes.follower();
    for (const std::string name : {"stays", "dies"}) {
      v1::JoinRequest join;
      join.set_run(run);
      join.mutable_node()->set_name(name);
      join.mutable_node()->set_incarnation(7);
      join.mutable_node()->set_local_world_size(1);
      join.mutable_config()->set_min_nodes(2);
      join.mutable_config()->set_max_nodes(2);
      join.mutable_config()->set_reconnect_ms(500);
      joins[name] = member.ask(RallyCall{{}, rendezvous::Kind::kJoin, Bytes(join.SerializeAsString()), true, {}});
    }
    for (const auto& [name, token] : joins) {
      ASSERT_TRUE(nodes.run_until([&] { return member.answered(token); }));
      v1::JoinResponse joined;
      ASSERT_TRUE(joined.ParseFromString(std::get<Bytes>(member.answers.by_token[token].front().body).to_string()));
      v1::WatchRequest watch;
      watch.set_run(run);
      watch.set_round(joined.round().number());
      watch.set_seen(joined.serial());
      watch.set_node(name);
      watch.set_incarnation(7);
      watches[name] = member.ask(RallyCall{{}, rendezvous::Kind::kWatch, Bytes(watch.SerializeAsString()), false, {}});
    }
    nodes.run(Duration::millis(2000 + phase * 10));
    ASSERT_FALSE(member.answered(watches["stays"]));
    const Instant died = nodes.clock.now;
    std::vector<Request> batch;
    batch.emplace_back(CancelCall{{&member.answers, watches["dies"]}});
    member.post(std::move(batch));
    ASSERT_TRUE(nodes.run_until([&] { return member.answered(watches["stays"]); }));
    EXPECT_LT((nodes.clock.now - died).us, 520'000);
    EXPECT_GE((nodes.clock.now - died).us, 500'000);
  }
}

/// Its agents would believe in their lives for ever: no connection of theirs breaks.
TEST_F(RallyCalls, AMemberThatKnowsOfNoLeaderSendsItsAgentsAwayBeforeTheyAreGivenUp) {
  v1::JoinRequest join;
  join.set_run("job");
  join.mutable_node()->set_name("n1");
  join.mutable_node()->set_incarnation(7);
  join.mutable_node()->set_local_world_size(1);
  join.mutable_config()->set_min_nodes(2);
  join.mutable_config()->set_heartbeat_ms(10'000);
  TestNode& follower = nodes.follower();
  const uint64_t held = follower.ask(RallyCall{{}, rendezvous::Kind::kJoin, Bytes(join.SerializeAsString()), true, {}});
  const uint64_t other = call(follower, request_of(v1::STORE_GET, {"k"}));
  nodes.run(Duration::seconds(3));
  EXPECT_FALSE(follower.answered(held));
  follower.cut_off = true;
  nodes.run(Duration::seconds(7));
  EXPECT_FALSE(follower.answered(held)) << "it may come back in time";
  nodes.run(Duration::millis(1700));  // given up at 1 + 12 s at the earliest; 3 s of that are its reconnect window
  EXPECT_THAT(answer(follower, held), HasSubstr("Unavailable: this member knows of no leader"));
  EXPECT_FALSE(follower.answered(other)) << "nobody's life hangs on it";
}

/// Else an agent hears that its round is complete when the disk of its member goes on, and all others wait for it.
TEST_F(RallyCalls, AMemberWhoseDiskHangsSendsAwayWhoCanAskAnother) {
  const auto join = [&](TestNode& member, const std::string& name, bool movable) {
    v1::JoinRequest request;
    request.set_run("job");
    request.mutable_node()->set_name(name);
    request.mutable_node()->set_incarnation(7);
    request.mutable_node()->set_local_world_size(1);
    request.mutable_config()->set_min_nodes(3);
    request.mutable_config()->set_max_nodes(3);
    return member.ask(RallyCall{{}, rendezvous::Kind::kJoin, Bytes(request.SerializeAsString()), true, {}, {}, false, movable});
  };
  TestNode& follower = nodes.follower();
  const uint64_t movable = join(follower, "n1", true), staying = join(follower, "n2", false);
  nodes.run(Duration::seconds(1));
  follower.disk_holds = true;
  nodes.run(Duration::seconds(5));  // less than between two comparisons of the states, which are entries
  EXPECT_FALSE(follower.answered(movable)) << "there is no news, so nothing is late";
  const uint64_t last = join(*nodes.leader(), "n3", true);
  nodes.run(Duration::seconds(1));
  EXPECT_TRUE(nodes.leader()->answered(last)) << "the round is complete";
  EXPECT_FALSE(follower.answered(movable)) << "a disk may be slow for a moment";
  nodes.run(Duration::millis(1700));
  EXPECT_THAT(answer(follower, movable), HasSubstr("Unavailable: this member is behind the others"));
  const uint64_t again = join(*nodes.leader(), "n1", true);
  ASSERT_TRUE(nodes.run_until([&] { return nodes.leader()->answered(again); }));
  EXPECT_TRUE(std::holds_alternative<Bytes>(nodes.leader()->answers.by_token[again].front().body)) << "it has its seat";
  const uint64_t late = join(follower, "n1", true);
  nodes.run(Duration::millis(200));
  EXPECT_TRUE(follower.answered(late)) << "whoever comes now is sent on at once";
  EXPECT_FALSE(follower.answered(staying)) << "it knows no other member";
  follower.disk_holds = false;
  EXPECT_TRUE(nodes.run_until([&] { return follower.answered(staying); }));
}

TEST_F(RallyCalls, AJoinEndsInTimeThoughTheLeaderOfAnIdleClusterDies) {
  v1::JoinRequest join;
  join.set_run("job");
  join.mutable_node()->set_name("n1");
  join.mutable_node()->set_incarnation(7);
  join.mutable_node()->set_local_world_size(1);
  join.mutable_config()->set_min_nodes(2);
  join.mutable_config()->set_max_nodes(2);
  join.mutable_config()->set_join_timeout_ms(40'000);
  TestNode& follower = nodes.follower();
  const uint64_t held = follower.ask(RallyCall{{}, rendezvous::Kind::kJoin, Bytes(join.SerializeAsString()), true, {}});
  nodes.run(Duration::seconds(35));
  EXPECT_FALSE(follower.answered(held));
  nodes.leader()->stopped = true;
  nodes.run(Duration::seconds(10));
  EXPECT_THAT(answer(follower, held), HasSubstr("DeadlineExceeded"));
}

TEST_F(RallyCalls, AnUnknownKindIsAnAnswer) {
  for (const bool logged : {true, false}) {
    const uint64_t token = nodes.follower().ask(RallyCall{{}, static_cast<rendezvous::Kind>(4711), Bytes(std::string("x")), logged, {}});
    EXPECT_THAT(wait_for(nodes.follower(), token), HasSubstr("Unimplemented")) << logged;
  }
}

}  // namespace
}  // namespace rallypoint::server
