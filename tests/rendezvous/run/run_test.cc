#include "rendezvous/run/run.h"

#include "tests/rendezvous/support.h"

namespace rallypoint::rendezvous {
namespace {

using ::testing::ElementsAre;
using testing::FailsWith;
using ::testing::HasSubstr;
using testing::IsDone;
using ::testing::IsEmpty;
using testing::joined;
using testing::Story;
using testing::told;
using testing::Waits;

TEST(Run, EarlyNodesWaitAndTheLastOneCompletesTheRoundForAll) {
  Story s;
  s.nodes(3, 3);
  EXPECT_THAT(s.join("c"), Waits());
  EXPECT_THAT(s.join("a"), Waits());
  EXPECT_EQ(s.why(), "2 nodes of 3 to 3 there");
  s.touched.clear();
  const auto b = joined(s.join("b"));
  EXPECT_EQ(b.round().number(), 1u);
  EXPECT_EQ(b.seat().group_rank(), 1u);
  EXPECT_EQ(b.round().world_size(), 3u);
  EXPECT_EQ(b.round().rank_zero().name(), "a");
  EXPECT_EQ(b.round().seats_size(), 0) << "nobody asked for the list";
  EXPECT_THAT(s.touched, ::testing::Contains(Run::node_key("job", "a")));
  const auto a = joined(s.ask("a"));
  EXPECT_EQ(a.round().attempt(), b.round().attempt());
  EXPECT_EQ(a.seat().group_rank(), 0u);
  EXPECT_EQ(joined(s.ask("c")).seat().group_rank(), 2u);
  EXPECT_THAT(s.why(), IsEmpty());
}

TEST(Run, WhoWantsTheMembersGetsThemAll) {
  Story s;
  s.nodes(2, 2).join("a");
  auto request = s.join_request("b");
  request.set_members(true);
  const auto b = joined(s.send(Kind::kJoin, request));
  ASSERT_EQ(b.round().seats_size(), 2);
  EXPECT_EQ(b.round().seats(0).node().address(), "addr-a");
  EXPECT_EQ(b.seat().node().name(), "b");
}

TEST(Run, WithMinNodesItWaitsForTheLastCall) {
  Story s;
  s.config.set_last_call_ms(30'000);
  s.nodes(2, 4).all_join({"a", "b"});
  s.pass(20);
  s.join("c");
  EXPECT_THAT(s.why(), HasSubstr("3 nodes of 2 to 4 there; last call for another 10.0 s"))
      << "a later node does not prolong it";
  s.pass(9.9);
  EXPECT_EQ(s.round(), 0u);
  s.pass(0.2);
  EXPECT_THAT(s.seats(), ElementsAre("a", "b", "c"));
}

TEST(Run, ALastCallEndsWhenTooFewAreLeft) {
  Story s;
  s.config.set_last_call_ms(30'000);
  s.nodes(2, 4).all_join({"a", "b"});
  s.pass(20);
  s.leave("a");
  s.pass(20);
  EXPECT_EQ(s.round(), 0u);
  s.join("c");
  s.pass(29);
  EXPECT_EQ(s.round(), 0u) << "it begins anew";
  s.pass(1);
  EXPECT_THAT(s.seats(), ElementsAre("b", "c"));
}

TEST(Run, WhoWaitsTooLongIsToldForWhom) {
  Story s;
  s.config.set_join_timeout_ms(60'000);
  s.nodes(3, 3).join("a");
  s.pass(30);
  s.join("b");
  s.pass(30);
  EXPECT_THAT(s.ask("a"), FailsWith(Code::kDeadlineExceeded, "waited 60.0 s; 2 nodes of 3 to 3 there"));
  EXPECT_THAT(s.ask("b"), Waits());
  EXPECT_THAT(s.join("a"), Waits()) << "it may come again";
}

TEST(Run, MoreThanMaxStandByAndAreTakenWhenOneDies) {
  Story s;
  s.nodes(3, 3).all_join({"a", "b", "c", "d", "e"});
  EXPECT_THAT(s.seats(), ElementsAre("a", "b", "c"));
  EXPECT_EQ(s.state_of("d"), v1::SPARE);
  s.pass(100'000);
  EXPECT_THAT(s.ask("d"), Waits()) << "a spare's wait has no end";
  s.lose("b", "silent for 10.0 s");
  EXPECT_THAT(s.why(),
              HasSubstr("not back from round 1: a, c; round 1 broke: node b was lost: silent for 10.0 s"));
  s.join("a", 1);
  EXPECT_EQ(s.round(), 1u) << "c is alive and outstanding: it comes first, by its rank";
  s.join("c", 1);
  EXPECT_THAT(s.seats(), ElementsAre("a", "d", "c"));
  EXPECT_EQ(s.state_of("e"), v1::SPARE);
  EXPECT_EQ(joined(s.ask("d")).reason(), "has rank 1, beside a");
}

TEST(Run, AMemberComesBeforeASpareThatCameEarlier) {
  Story s;
  s.nodes(2, 2).all_join({"a", "b", "spare"});
  s.restart("b");
  s.lose("b");  // void: that incarnation has never been here
  EXPECT_EQ(s.run().row().state(), v1::RUNNING);
  EXPECT_THAT(s.join("b"), Waits());
  Story t;
  t.nodes(2, 2).all_join({"a", "b", "spare"});
  t.fail("a", 1, "oom");
  t.all_join({"b", "a"}, 1);
  EXPECT_THAT(t.seats(), ElementsAre("a", "b"));
}

TEST(Run, FourWithFixedNamesKeepTheirRanksWhenOneRestarts) {
  Story s;
  s.nodes(4, 4).all_join({"n0", "n1", "n2", "n3"});
  s.lose("n0", "its connection broke");
  s.restart("n0");
  s.all_join({"n3", "n0", "n2", "n1"}, 1);
  EXPECT_EQ(s.round(), 2u);
  EXPECT_THAT(s.seats(), ElementsAre("n0", "n1", "n2", "n3"));
}

TEST(Run, RankZeroStaysWhereItWasWhenTheWorldShrinks) {
  Story s;
  s.config.set_last_call_ms(1000);
  s.nodes(1, 3).all_join({"a", "b", "c"});
  s.lose("a");
  s.all_join({"c", "b"}, 1);
  EXPECT_EQ(s.round(), 1u) << "fewer than last time: the last call gives the third one time";
  s.pass(1);
  EXPECT_THAT(s.seats(), ElementsAre("c", "b")) << "b keeps rank 1";
  s.join("d");
  s.join("c", 2);  // makes room
  s.join("b", 2);
  EXPECT_THAT(s.seats(), ElementsAre("c", "b", "d"));
}

TEST(Run, StaleAndFutureRoundsAreToldWhichIsTheNewest) {
  Story s;
  s.nodes(1, 1).join("a");
  s.fail("a", 1);
  s.join("a", 1);
  EXPECT_EQ(s.round(), 2u);
  EXPECT_THAT(s.fail("a", 1),
              FailsWith(Code::kFailedPrecondition, "round 1 of run \"job\" is over; the newest is 2"));
  EXPECT_THAT(s.fail("a", 3), FailsWith(Code::kInvalidArgument, "not there yet"));
  EXPECT_THAT(s.join("a", 9),
              FailsWith(Code::kInvalidArgument, "after_round is 9; the newest round of run \"job\" is 2"));
  EXPECT_TRUE(told(s.watch("a", 1, 0)).broken());
}

/// A member applies a batch of entries and answers then: the one that completed the round, and what followed it.
TEST(Run, WhoIsAnsweredAfterTheNewsHearsThemAllTheSame) {
  Story over;
  over.nodes(2, 2).all_join({"a", "b"});
  over.lose("b");
  const auto late = joined(over.ask("a"));
  EXPECT_EQ(late.round().number(), 1u);
  EXPECT_TRUE(told(over.watch("a", 1, late.serial())).broken());

  Story grows;
  grows.config.set_last_call_ms(0);
  grows.nodes(1, 2).join("a");
  grows.join("b");
  EXPECT_EQ(told(grows.watch("a", 1, joined(grows.ask("a")).serial())).newcomers(), 1u);
}

TEST(Run, AskingAgainForTheSameRoundGivesTheSameSeat) {
  Story s;
  s.nodes(2, 2).all_join({"a", "b"});
  const auto first = joined(s.ask("a"));
  const auto again = joined(s.join("a", 0));  // its connection broke before the answer came
  EXPECT_EQ(again.SerializeAsString(), first.SerializeAsString());
  EXPECT_EQ(s.run().row().state(), v1::RUNNING);
}

TEST(Run, TheBudgetIsTheWholeRunsAndABrokenOneSaysWhatItDiedOf) {
  Story s;
  s.config.set_restart_budget(1);
  s.nodes(2, 2).all_join({"a", "b"});
  s.fail("a", 1, "first");
  s.all_join({"a", "b"}, 1);
  EXPECT_THAT(s.fail("b", 2, "second"), IsDone());
  EXPECT_EQ(s.run().row().state(), v1::CLOSED);
  EXPECT_THAT(s.join("a", 2), FailsWith(Code::kFailedPrecondition,
                                        "closed by rallypoint: the restart budget of 1 is spent; at last: a "
                                        "worker on node b failed: second"));
  EXPECT_TRUE(told(s.watch("a", 2, 0)).closed());
}

TEST(Run, JoiningAgainAndAgainSpendsTheBudgetToo) {
  Story s;
  s.config.set_restart_budget(3);
  s.nodes(1, 1);
  for (uint64_t round = 0; round < 4; ++round) EXPECT_THAT(s.join("a", round), IsDone()) << round;
  EXPECT_THAT(s.join("a", 4), FailsWith(Code::kFailedPrecondition,
                                        "budget of 3 is spent; at last: node a asked for a new round"));
}

TEST(Run, ThePauseDoublesWithEveryFailure) {
  Story s;
  s.config.set_backoff_ms(1000);
  s.config.set_backoff_max_ms(3000);
  s.nodes(1, 1).join("a");
  for (const double pause : {1.0, 2.0, 3.0, 3.0}) {
    const uint64_t round = s.round();
    s.fail("a", round);
    EXPECT_THAT(s.join("a", round), Waits());
    s.pass(pause - 0.1);
    EXPECT_EQ(s.round(), round);
    EXPECT_THAT(s.why(), HasSubstr("a pause of"));
    s.pass(0.1);
    EXPECT_EQ(s.round(), round + 1);
  }
}

TEST(Run, AFlappingNodeCoolsDownAndTheRoundSaysWhy) {
  Story s;
  s.config.set_flap_failures(2);
  s.config.set_flap_window_ms(600'000);
  s.config.set_cool_down_ms(100'000);
  s.config.set_last_call_ms(0);
  s.nodes(1, 2).all_join({"good", "x"});
  EXPECT_EQ(s.round(), 1u);
  s.join("good", 1), s.join("x", 1);
  const uint64_t round = s.round();
  s.fail("x", round);
  s.join("x", round), s.join("good", round);
  s.fail("x", s.round());
  s.join("x", s.round());
  s.join("good", s.round());
  EXPECT_THAT(s.seats(), ElementsAre("good"));
  ASSERT_EQ(s.run().round()->decisions_size(), 1);
  EXPECT_EQ(s.run().round()->decisions(0).text(), "left out: 2 failures within 600.0 s");
  EXPECT_THAT(s.ask("x"), Waits()) << "parked, not thrown out";
  EXPECT_THAT(s.why(), HasSubstr("node x is left out for 100.0 s: 2 failures within 600.0 s"));
  EXPECT_FALSE(s.run().row().announced_newcomers());
  s.pass(100);
  EXPECT_TRUE(s.run().row().announced_newcomers()) << "now it may come in";
}

TEST(Run, AnUnhealthyNodeIsParkedUntilItIsWellOrItsReportIsOld) {
  Story s;
  s.config.set_join_timeout_ms(5'000);
  s.nodes(2, 2).all_join({"a"});
  s.health("b", false, "ECC errors on GPU 3", 8'000);
  EXPECT_THAT(s.join("b"), Waits());
  EXPECT_THAT(
      s.why(),
      HasSubstr("1 node of 2 to 2 there; node b is left out for 8.0 s: not healthy, ECC errors on GPU 3"));
  s.pass(4);
  s.health("b", true);
  EXPECT_THAT(s.seats(), ElementsAre("a", "b"));
  Story t;
  t.nodes(1, 1).health("b", false, "x", 8'000);
  EXPECT_THAT(t.health("b", false), FailsWith(Code::kNotFound, "there is no run"));
}

TEST(Run, NewcomersAreAnnouncedOnceAndACheckpointPutsThemOff) {
  Story s;
  s.config.set_last_call_ms(1000);
  s.nodes(2, 4).all_join({"a", "b"});
  s.pass(1);
  EXPECT_EQ(s.round(), 1u);
  const uint64_t serial = joined(s.ask("a")).serial();
  s.promise("b", 20'000, "writing step 500");
  EXPECT_THAT(s.watch("a", 1, serial), Waits());
  EXPECT_THAT(s.join("c"), Waits());
  auto news = told(s.watch("a", 1, serial));
  EXPECT_EQ(news.newcomers(), 1u);
  EXPECT_TRUE(news.deferred());
  EXPECT_FALSE(news.broken());
  s.touched.clear();
  s.join("d");
  EXPECT_THAT(s.watch("a", 1, news.serial()), Waits()) << "one more is no news";
  EXPECT_THAT(s.touched, ::testing::Not(::testing::Contains(Run::node_key("job", "a"))));
  s.pass(20);
  news = told(s.watch("a", 1, news.serial()));
  EXPECT_FALSE(news.deferred());
  EXPECT_EQ(news.newcomers(), 2u);
  s.join("a", 1);
  EXPECT_EQ(told(s.watch("b", 1, 0)).cause(), "resized: 2 newcomers wait");
  s.join("b", 1);
  EXPECT_THAT(s.seats(), ElementsAre("a", "b", "c", "d"));
  EXPECT_EQ(s.run().row().failures(), 0u) << "growing is no failure";
}

TEST(Run, APromisedCheckpointIsWaitedForBeyondTheLastCall) {
  Story s;
  s.config.set_last_call_ms(1'000);
  s.config.set_rejoin_ms(500);
  s.nodes(2, 3).all_join({"a", "b", "c"});
  s.promise("c", 30'000, "uploading");
  s.fail("a", 1);
  s.all_join({"a", "b"}, 1);
  s.pass(10);
  EXPECT_EQ(s.round(), 1u);
  EXPECT_THAT(s.why(), HasSubstr("not back from round 1: c (busy for"));
  s.join("c", 1);
  EXPECT_THAT(s.seats(), ElementsAre("a", "b", "c"));
}

TEST(Run, WhoIsLateForTheLastCallComesInByItself) {
  Story s;
  s.config.set_last_call_ms(1'000);
  s.config.set_rejoin_ms(500);
  s.nodes(2, 3).all_join({"a", "b", "c"});
  s.fail("a", 1);
  s.all_join({"a", "b"}, 1);
  s.pass(1);
  EXPECT_EQ(s.round(), 2u);
  EXPECT_THAT(told(s.watch("c", 1, 0)).cause(), IsEmpty()) << "its round is over, which is all it must know";
  EXPECT_EQ(s.ask("c", 1).what, Answer::What::kLog);
  EXPECT_THAT(s.join("c", 1), Waits());
  EXPECT_TRUE(s.run().row().announced_newcomers());
}

TEST(Run, MembersOfABrokenRoundHaveTimeToStopTheirWorkers) {
  Story s;
  s.config.set_last_call_ms(0);
  s.config.set_rejoin_ms(40'000);
  s.nodes(1, 3).all_join({"a"});
  s.join("b"), s.join("a", 1);
  EXPECT_THAT(s.seats(), ElementsAre("a", "b"));
  s.join("c"), s.join("a", 2);
  s.pass(39);
  EXPECT_EQ(s.round(), 2u);
  EXPECT_THAT(s.why(), HasSubstr("not back from round 2: b"));
  s.pass(1);
  EXPECT_THAT(s.seats(), ElementsAre("a", "c"));
}

TEST(Run, ALostMemberThatLivesIsToldToStop) {
  Story s;
  s.nodes(2, 2).all_join({"a", "b"});
  s.lose("b", "silent for 10.0 s");
  s.all_join({"a"}, 1);
  s.join("c");
  EXPECT_EQ(s.round(), 2u);
  EXPECT_TRUE(told(s.watch("b", 1, 0)).broken());
  const auto wrong = told(s.watch("b", 2, 0));
  EXPECT_TRUE(wrong.lost());
  EXPECT_EQ(wrong.cause(), "node b was lost: silent for 10.0 s");
}

TEST(Run, TwoAgentsUnderOneName) {
  Story s;
  s.nodes(2, 2).all_join({"a", "b"});
  const auto other = s.join_request("a", 99);
  const std::string bytes = other.SerializeAsString();
  EXPECT_THAT(s.send(Kind::kJoin, other), Waits());
  EXPECT_EQ(s.run().row().state(), v1::RUNNING) << "nothing to the others";
  s.pass(15);
  EXPECT_THAT(s.book.ask(Kind::kJoin, bytes),
              FailsWith(Code::kAlreadyExists,
                        "run \"job\" already has a node \"a\" with another agent at addr-a"));
  EXPECT_EQ(s.run().row().state(), v1::RUNNING);
  EXPECT_THAT(s.send(Kind::kJoin, other), Waits());
  s.lose("a", "its connection broke");
  s.join("b", 1);
  EXPECT_THAT(s.seats(), ElementsAre("a", "b"));
  EXPECT_EQ(joined(s.book.ask(Kind::kJoin, bytes)).seat().node().incarnation(), 99u);
  EXPECT_THAT(s.ask("a"), FailsWith(Code::kAlreadyExists, "another agent"));
}

TEST(Run, WhoKnowsThatTheOldOneIsGoneTakesOverAtOnce) {
  Story s;
  s.nodes(2, 2).all_join({"a", "b"});
  s.restart("a");
  auto request = s.join_request("a");
  request.set_take_over(true);
  EXPECT_THAT(s.send(Kind::kJoin, request), Waits());
  EXPECT_THAT(told(s.watch("b", 1, 0)).cause(),
              HasSubstr("node a was replaced by another agent of its name"));
  s.join("b", 1);
  EXPECT_THAT(s.seats(), ElementsAre("a", "b"));
}

/// Found by fuzz_runs: the challenger had just got the seat, and the one that took over was put into it while the round ran.
TEST(Run, WhoTakesOverComesBeforeWhoWaitsForThePlace) {
  Story s;
  s.nodes(1, 1).join("a");
  const auto other = s.join_request("a", 99);
  EXPECT_THAT(s.send(Kind::kJoin, other), Waits());
  s.restart("a");
  auto request = s.join_request("a");
  request.set_take_over(true);
  EXPECT_EQ(joined(s.send(Kind::kJoin, request)).round().number(), 2u);
  EXPECT_THAT(s.book.ask(Kind::kJoin, other.SerializeAsString()), FailsWith(Code::kAlreadyExists, "another agent"));
}

TEST(Run, LeavingIsNotClosingAndTheIdStaysOpen) {
  Story s;
  s.nodes(1, 2);
  s.config.set_last_call_ms(0);
  s.join("a");
  s.leave("a");
  EXPECT_EQ(s.run().row().state(), v1::FORMING);
  s.restart("a");
  EXPECT_EQ(joined(s.join("a")).round().number(), 2u) << "numbers are never used again";
  EXPECT_EQ(s.run().row().failures(), 0u);
}

TEST(Run, WhoExchangesRanksInAnotherWayIsRefusedAndDisturbsNobody) {
  Story s;
  s.nodes(2, 2);
  const auto join = [&](const std::string& name, const std::string& dialect) {
    auto request = s.join_request(name);
    request.set_dialect(dialect);
    return s.send(Kind::kJoin, request);
  };
  join("a", "torch 2.4");
  EXPECT_THAT(join("b", "torch 1.9"), FailsWith(Code::kFailedPrecondition, "exchange their ranks as torch 2.4 does, and this one as torch 1.9"));
  EXPECT_THAT(join("b", ""), FailsWith(Code::kFailedPrecondition, "and this one as one without a name"));
  EXPECT_THAT(s.ask("a"), Waits());
  s.leave("a");
  EXPECT_THAT(join("b", "torch 1.9"), Waits()) << "nobody is there to disagree";
}

TEST(Run, ShorterTimesHoldFromTheNextRoundOn) {
  Story s;
  s.config.set_heartbeat_ms(20'000);
  s.config.set_reconnect_ms(30'000);
  s.nodes(2, 2).all_join({"a", "b"});
  v1::ConfigureRequest request;
  request.set_run("job");
  request.mutable_config()->set_heartbeat_ms(5'000);
  request.mutable_config()->set_reconnect_ms(3'000);
  s.send(Kind::kConfigure, request);
  const auto timeouts = [&](const std::string& name) { return s.run().timeouts(s.run().nodes().at(name).row); };
  EXPECT_EQ(joined(s.ask("a")).reconnect_ms(), 30'000) << "what its workers go by";
  EXPECT_EQ(timeouts("a").reconnect_ms, 30'000);
  EXPECT_EQ(timeouts("a").heartbeat_ms, 20'000);
  s.fail("a", 1);
  s.all_join({"a", "b"}, 1);
  EXPECT_EQ(joined(s.ask("a", 1)).reconnect_ms(), 3'000);
  EXPECT_EQ(timeouts("a").reconnect_ms, 3'000);
  EXPECT_EQ(timeouts("a").heartbeat_ms, 5'000);
}

TEST(Run, WhoComesFirstIntoAnEmptyRunSaysHowItIs) {
  Story s;
  s.nodes(1, 1).join("a");
  EXPECT_EQ(s.round(), 1u);
  s.leave("a");
  EXPECT_THAT(s.nodes(2, 2).join("a"), Waits()) << "started again with another command line";
  s.nodes(1, 1).join("b");
  EXPECT_THAT(s.seats(), ElementsAre("a", "b")) << "somebody was there";
  s.lose("a");
  s.lose("b");
  EXPECT_THAT(s.join("a", 2), Waits()) << "it goes on, so nothing is new";
  EXPECT_EQ(s.run().row().config().min_nodes(), 2u);
}

TEST(Run, AJobKilledAndStartedAgainAtOnceIsWhatTheNewCommandLineSays) {
  Story s;
  s.nodes(3, 3).all_join({"a", "b", "c"});
  EXPECT_EQ(s.round(), 1u);
  s.nodes(2, 2);
  for (const char* name : {"a", "b"}) EXPECT_THAT(s.send(Kind::kJoin, s.join_request(name, 4711)), Waits());
  s.lose("a");
  s.lose("c");
  EXPECT_EQ(s.run().row().config().min_nodes(), 3u) << "the old b may yet live";
  s.lose("b");
  EXPECT_EQ(s.run().row().config().min_nodes(), 2u);
  EXPECT_EQ(s.round(), 2u);
  EXPECT_THAT(s.seats(), ::testing::UnorderedElementsAre("a", "b"));
}

TEST(Run, AnAgentThatComesBackDoesNotUndoWhatAnOperatorSaid) {
  Story s;
  s.nodes(3, 3).join("a");
  v1::ConfigureRequest request;
  request.set_run("job");
  request.mutable_config()->set_min_nodes(2);
  request.mutable_config()->set_max_nodes(2);
  EXPECT_THAT(s.send(Kind::kConfigure, request), IsDone());
  s.join("a");
  EXPECT_EQ(s.run().row().config().min_nodes(), 2u);
  s.join("b");
  EXPECT_THAT(s.seats(), ElementsAre("a", "b"));
}

TEST(Run, AnotherJobUnderTheSameIdIsRefused) {
  Story s;
  s.nodes(2, 2).join("a");
  auto request = s.join_request("b");
  request.set_job_key("llama");
  EXPECT_THAT(
      s.send(Kind::kJoin, request),
      FailsWith(Code::kFailedPrecondition, "belongs to another job (its job_key is \"\", yours \"llama\")"));
  Story none("none");
  EXPECT_THAT(none.join("a"), FailsWith(Code::kInvalidArgument, "unrelated jobs would meet"));
}

TEST(Run, ConfigureChangesWhatItWaitsForAtOnce) {
  Story s;
  s.nodes(3, 3).all_join({"a", "b"});
  v1::ConfigureRequest request;
  request.set_run("job");
  request.mutable_config()->set_min_nodes(2);
  request.mutable_config()->set_max_nodes(2);
  EXPECT_THAT(s.send(Kind::kConfigure, request), IsDone());
  EXPECT_THAT(s.seats(), ElementsAre("a", "b"));
  s.join("c");
  EXPECT_EQ(s.state_of("c"), v1::SPARE);
  request.mutable_config()->set_max_nodes(3);
  s.send(Kind::kConfigure, request);
  EXPECT_EQ(s.state_of("c"), v1::WAITING) << "there is room for it now";
  EXPECT_TRUE(s.run().row().announced_newcomers());
  request.mutable_config()->set_max_nodes(0);
  EXPECT_THAT(s.send(Kind::kConfigure, request), FailsWith(Code::kInvalidArgument, "max_nodes is 0"));
}

TEST(Run, NamesThatSomebodyInventsAreNotKeptForEver) {
  Story s;
  s.config.set_join_timeout_ms(1'000);
  s.nodes(3, 3);
  for (int i = 0; i < 3000; ++i) {
    s.book.apply(Kind::kJoin, s.join_request("n" + std::to_string(i)).SerializeAsString(), s.moment,
                 s.touched);
    if (i % 2 == 0) s.pass(1.1);
    s.touched.clear();
    if (s.round() != 0) break;
  }
  s.check();
  EXPECT_LE(s.run().nodes().size(), 1013u);
}

TEST(Run, ALostThatAnotherTermsLeaderFoundIsVoid) {
  Story s;
  s.nodes(1, 1).join("a");
  v1::Lost lost;
  lost.set_run("job");
  lost.set_node("a");
  lost.set_incarnation(1);
  lost.set_term(s.moment.term + 1);
  s.send(Kind::kLost, lost);
  EXPECT_EQ(s.run().row().state(), v1::RUNNING);
}

}  // namespace
}  // namespace rallypoint::rendezvous
