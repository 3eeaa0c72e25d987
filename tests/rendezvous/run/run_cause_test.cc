// Why a round broke or a run ended, by those who tell of it at different times.
#include "rendezvous/run/run.h"
#include "tests/rendezvous/support.h"

namespace rallypoint::rendezvous {
namespace {

using ::testing::HasSubstr;
using testing::IsDone;
using ::testing::IsEmpty;
using testing::joined;
using testing::Story;
using testing::told;
using testing::Waits;

TEST(Run, WhateverBreaksARoundFirstIsItsCauseAndWhatFollowsIsNot) {
  Story s;
  s.nodes(3, 3).all_join({"a", "b", "c"});
  const uint64_t serial = joined(s.ask("a")).serial();
  EXPECT_THAT(s.watch("a", 1, serial), Waits());
  EXPECT_THAT(s.fail("b", 1, "exit code 1"), IsDone());
  EXPECT_THAT(s.fail("c", 1, "connection reset by peer"), IsDone());
  const auto news = told(s.watch("a", 1, serial));
  EXPECT_TRUE(news.broken());
  EXPECT_EQ(news.cause(), "a worker on node b failed: exit code 1");
  EXPECT_EQ(news.culprit(), "b");
  EXPECT_EQ(s.run().row().failures(), 1u);
}

/// When a machine dies the workers of all others fail, and any agent may be the first to ask for a new round.
TEST(Run, WhoAsksForANewRoundIsNotBlamedForTheOneThatWasLost) {
  Story s;
  s.nodes(3, 3).all_join({"a", "b", "c"});
  s.join("b", 1);
  EXPECT_EQ(s.run().row().cause(), "node b asked for a new round");
  EXPECT_THAT(s.run().row().culprit(), IsEmpty());
  s.lose("c", "its connection broke");
  s.lose("a", "its connection broke");
  EXPECT_EQ(s.run().row().cause(), "node c was lost: its connection broke");
  EXPECT_EQ(s.run().row().culprit(), "c");
  EXPECT_EQ(s.run().row().failures(), 1u);
}

TEST(Run, AMachineThatDiedIsTheCauseThoughAnotherOnesWorkerFailedFirst) {
  Story t;
  t.config.set_flap_failures(1);
  t.config.set_cool_down_ms(600'000);
  t.nodes(3, 3).all_join({"a", "b", "c"});
  t.join("b", 1);
  t.fail("a", 1, "connection reset by peer");
  t.fail("b", 1, "connection reset by peer");
  EXPECT_EQ(t.run().row().culprit(), "a");
  EXPECT_NE(t.run().nodes().at("a").row.excluded_until_us(), 0);
  t.lose("c", "its connection broke");
  EXPECT_EQ(t.run().row().culprit(), "c");
  EXPECT_EQ(t.run().nodes().at("a").row.excluded_until_us(), 0) << "it did nothing wrong";
  t.fail("b", 1, "exit code 1");
  EXPECT_EQ(t.run().row().culprit(), "c");
}

TEST(Run, ANodeThatIsStoppedCostsNoFailureThoughTheOthersWorkersFailFirst) {
  Story s;
  s.nodes(1, 3).all_join({"a", "b", "c"});
  s.fail("a", 1, "connection reset by peer");
  EXPECT_EQ(s.run().row().failures(), 1u);
  s.leave("c");
  EXPECT_EQ(s.run().row().failures(), 0u);
  EXPECT_EQ(s.run().row().culprit(), "c");
}

TEST(Run, ARunThatAllHaveLeftEndsAfterATime) {
  Story s;
  s.config.set_abandon_ms(60'000);
  s.nodes(2, 2).all_join({"a", "b"});
  s.lose("a", "silent for 10.0 s");
  s.lose("b", "silent for 10.0 s");
  s.pass(59);
  s.join("a");
  s.pass(60);
  s.leave("a");
  s.pass(59.9);
  EXPECT_EQ(s.run().row().state(), v1::FORMING);
  s.pass(0.2);
  EXPECT_EQ(s.run().row().state(), v1::CLOSED);
  EXPECT_THAT(s.run().row().cause(), HasSubstr("nobody has been there for 60.0 s; at last: node a was lost"));
}

}  // namespace
}  // namespace rallypoint::rendezvous
