// An agent takes the name of another one that is there: first the old agent is gone, with all that follows,
// then the new one comes.
#include "rendezvous/run/run.h"
#include "tests/rendezvous/support.h"

namespace rallypoint::rendezvous {
namespace {

using ::testing::ElementsAre;
using testing::FailsWith;
using testing::joined;
using testing::Story;
using testing::Waits;

Answer take_over(Story& story, const std::string& name) {
  story.restart(name);
  v1::JoinRequest request = story.join_request(name);
  request.set_take_over(true);
  return story.send(Kind::kJoin, request);
}

/// Rounds of node "a" alone, until the run forgets a node that had no seat in any of them; then nobody is
/// there.
void pass_rounds(Story& story) {
  story.nodes(1, 1).join("a");
  while (story.round() < 9) story.join("a", story.round());
  story.leave("a");
}

TEST(RunTakeOver, TheRoundThatWaitedForTheOldAgentForgetsItsNodeBeforeTheNewOneComes) {
  Story s;
  pass_rounds(s);
  s.nodes(4, 4).join("x");
  s.nodes(2, 2).all_join({"b", "c"});
  EXPECT_EQ(s.run().row().state(), v1::FORMING) << "x asked for four nodes and is still there";

  EXPECT_THAT(take_over(s, "x"), Waits());
  EXPECT_EQ(s.round(), 10u);
  EXPECT_THAT(s.seats(), ElementsAre("b", "c"));
  EXPECT_EQ(s.state_of("x"), v1::SPARE) << "it comes after the round is complete";
  s.lose("b");
  s.join("c", 10);
  EXPECT_THAT(s.seats(), ElementsAre("x", "c")) << "a node that the run knows like any other";
}

TEST(RunTakeOver, ARunThatClosesWithoutTheOldAgentRefusesTheNewOne) {
  Story s;
  s.config.set_restart_budget(0);
  s.nodes(2, 2).all_join({"a", "b"});
  EXPECT_THAT(take_over(s, "a"), FailsWith(Code::kFailedPrecondition, "the restart budget of 0 is spent"));
  EXPECT_EQ(s.run().row().state(), v1::CLOSED);
}

TEST(RunTakeOver, WaitingNodesMayFillTheRoundBeforeTheNewAgentComes) {
  Story s;
  s.nodes(1, 1).all_join({"a", "b"});
  EXPECT_THAT(s.seats(), ElementsAre("a"));
  EXPECT_THAT(take_over(s, "a"), Waits());
  EXPECT_THAT(s.seats(), ElementsAre("b"));
  EXPECT_EQ(s.round(), 2u);
  EXPECT_EQ(s.state_of("a"), v1::SPARE);
}

}  // namespace
}  // namespace rallypoint::rendezvous
