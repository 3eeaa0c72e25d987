// How a run ends well, and what comes after.
#include "rendezvous/run/run.h"
#include "tests/rendezvous/support.h"

namespace rallypoint::rendezvous {
namespace {

using ::testing::ElementsAre;
using testing::FailsWith;
using testing::IsDone;
using testing::joined;
using testing::Story;
using testing::told;
using testing::Waits;

TEST(Run, WhoHasFinishedLeavesTheOthersAloneAndTheLastOneClosesTheRun) {
  Story s;
  s.nodes(2, 2).all_join({"a", "b"});
  const uint64_t serial = joined(s.ask("b")).serial();
  EXPECT_THAT(s.leave("a", true), IsDone());
  EXPECT_THAT(s.watch("b", 1, serial), Waits());
  s.lose("a");
  EXPECT_EQ(s.run().row().state(), v1::RUNNING) << "nobody needs it any more";
  EXPECT_THAT(s.leave("b", true), IsDone());
  EXPECT_TRUE(s.run().row().succeeded());
  EXPECT_THAT(s.join("a"),
              FailsWith(Code::kFailedPrecondition, "was closed by b: all nodes have finished; reopen it"));
}

/// b writes its last checkpoint, perhaps for long; a newcomer or a spare must not have it stopped.
TEST(Run, OnceAMemberHasFinishedNobodyIsLetInUnlessTheRoundBreaks) {
  for (const bool spare : {false, true}) {
    Story s;
    s.nodes(2, 2).all_join({"a", "b"});
    if (spare) s.join("c");
    const uint64_t serial = joined(s.ask("b")).serial();
    s.leave("a", true);
    if (!spare) s.join("c");
    EXPECT_THAT(s.watch("b", 1, serial), Waits());
    EXPECT_EQ(s.why(), "1 new node waits, but the job does not grow any more, because 1 node has finished");
    EXPECT_THAT(s.ask("c"), Waits());
    s.fail("b", 1);
    s.join("b", 1);
    EXPECT_THAT(s.seats(), ElementsAre("c", "b")) << "then it is needed, and takes the place that is free";
    s.leave("b", true), s.leave("c", true);
    EXPECT_TRUE(s.run().row().succeeded());
  }
  Story again;
  again.nodes(2, 2).all_join({"a", "b"});
  const uint64_t serial = joined(again.ask("b")).serial();
  again.leave("a", true);
  EXPECT_THAT(again.send(Kind::kJoin, again.join_request("a", 77)), Waits())
      << "a supervisor has started it again";
  EXPECT_THAT(again.watch("b", 1, serial), Waits());
  Story grows;
  grows.config.set_last_call_ms(0);
  grows.nodes(2, 3).all_join({"a", "b"});
  grows.join("c");
  const auto news = told(grows.watch("b", 1, 0));
  EXPECT_EQ(news.newcomers(), 1u);
  grows.leave("a", true);
  EXPECT_EQ(told(grows.watch("b", 1, news.serial())).newcomers(), 0u)
      << "who has not stopped its workers yet need not";
}

TEST(Run, ClosedTellsEverybodyWhyAndReopenedItGoesOnCounting) {
  Story s;
  s.nodes(2, 2).all_join({"a", "b"});
  s.lose("b");
  const uint64_t attempt = s.run().round()->attempt();
  EXPECT_THAT(s.join("a", 1), Waits());
  s.close("operator", "maintenance");
  EXPECT_THAT(s.ask("a", 1), FailsWith(Code::kFailedPrecondition, "closed by operator: maintenance"));
  EXPECT_THAT(s.join("c"), FailsWith(Code::kFailedPrecondition, "maintenance"));
  EXPECT_TRUE(told(s.watch("", 1, 0)).closed());
  EXPECT_THAT(s.reopen(), IsDone());
  s.all_join({"b", "a"}, 1);
  EXPECT_EQ(s.round(), 2u);
  EXPECT_THAT(s.seats(), ElementsAre("a", "b"));
  EXPECT_GT(s.run().round()->attempt(), attempt);
  EXPECT_EQ(s.run().row().failures(), 0u);
}

TEST(Run, DescribeCountsFromTheNewestEntry) {
  Story s;
  s.config.set_last_call_ms(30'000);
  s.nodes(1, 2).join("a");
  s.book.set_time(s.moment.now + Duration::seconds(10));
  v1::DescribeRequest request;
  request.set_run("job");
  EXPECT_THAT(s.book.ask(Kind::kDescribe, request.SerializeAsString()).response,
              ::testing::HasSubstr("last call for another 20.0 s"));
}

}  // namespace
}  // namespace rallypoint::rendezvous
