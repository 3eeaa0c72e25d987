#include "server/training/calls/agent_liveness.h"

#include "server/state/command.pb.h"
#include "tests/rendezvous/support.h"

namespace rallypoint::server {
namespace {

using rendezvous::testing::Story;
using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::IsEmpty;

/// A leader (node 1) and a follower (node 2), and what they tell each other.
struct LivenessCluster {
  Story story;
  AgentLiveness leader{NodeId(1), 11};
  AgentLiveness follower{NodeId(2), 22};
  Proposals proposals{NodeId(1)};
  Instant now{50'000'000};
  bool connected = true;

  LivenessCluster() {
    proposals.set_incarnation(1);
    leader.promote(story.book, now);
    story.nodes(2, 3);
    story.config.set_last_call_ms(0);
  }
  std::string key(const std::string& name) {
    return rendezvous::AgentId{"job", name, story.incarnation_of(name)}.key();
  }
  void join(const std::string& name, AgentLiveness& at) {
    at.held(key(name), now);
    story.join(name);
    auto entered = story.book.take_entered();
    leader.entered(entered, story.book, now);
  }
  /// Its call ends, and half a second later another one of its name comes.
  void replace(const std::string& name, AgentLiveness::End how) {
    pass(1);
    follower.released(key(name), how, now);
    pass(0.5);
    story.restart(name);
    join(name, follower);
  }
  void talk() {
    for (int i = 0; i < 2; ++i) {
      if (Bytes report = leader.take_report(now); !report.empty())
        if (!leader.on_report(NodeId(1), report, story.book, now)) leader.report_all();
      if (Bytes report = follower.take_report(now); !report.empty() && connected)
        if (!leader.on_report(NodeId(2), report, story.book, now)) follower.report_all();
    }
  }
  /// Who was proposed to be lost, and why, while time went by; they are lost then.
  std::vector<std::string> pass(double seconds) {
    std::vector<std::string> lost;
    for (const Instant until = now + Duration::micros(static_cast<int64_t>(seconds * 1e6)); now < until;
         now = now + Duration::millis(10)) {
      story.moment.now = story.moment.now + Duration::millis(10);
      talk();
      leader.tick(story.book, proposals, now, Term(1));
      for (const Bytes& bytes : proposals.take(now)) {
        pb::Command command;
        command.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
        v1::Lost request;
        request.ParseFromString(command.rally_write().request());
        lost.push_back(request.node() + ": " + request.reason());
        story.send(rendezvous::Kind::kLost, request);
        proposals.finish(command.sequence());
      }
    }
    return lost;
  }
};

TEST(AgentLiveness, AHeldCallIsAHeartbeatThatCostsNothing) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  EXPECT_THAT(d.pass(100), IsEmpty());
  EXPECT_EQ(d.story.run().row().state(), v1::RUNNING);
}

TEST(AgentLiveness, ABrokenConnectionLeavesAWindowToComeBackThroughAnyMember) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.pass(1);
  d.follower.released(d.key("b"), AgentLiveness::End::kBroken, d.now);
  EXPECT_THAT(d.pass(2.9), IsEmpty());
  d.leader.held(d.key("b"), d.now);
  EXPECT_THAT(d.pass(60), IsEmpty());
  d.leader.released(d.key("b"), AgentLiveness::End::kBroken, d.now);
  EXPECT_THAT(d.pass(3.1), ElementsAre("b: its connection broke and did not come back within 3.0 s"));
  EXPECT_EQ(d.story.run().row().culprit(), "b");
}

TEST(AgentLiveness, BetweenTwoCallsAnAgentHasItsHeartbeat) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  for (int i = 0; i < 5; ++i) {
    d.follower.released(d.key("b"), AgentLiveness::End::kAnswered, d.now);
    EXPECT_THAT(d.pass(9), IsEmpty());
    d.follower.held(d.key("b"), d.now);
    d.pass(0.1);
  }
  d.follower.released(d.key("b"), AgentLiveness::End::kAnswered, d.now);
  EXPECT_THAT(d.pass(13.1), ElementsAre(HasSubstr("b: not heard for 12.0 s")));
}

TEST(AgentLiveness, AMembersDeathIsNeverItsAgentsDeath) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.pass(1);
  d.connected = false;
  EXPECT_THAT(d.pass(2.5 + 9), IsEmpty());
  d.leader.held(d.key("b"), d.now);
  EXPECT_THAT(d.pass(60), IsEmpty());
}

TEST(AgentLiveness, AgentsThatDieWithTheirMemberAreLostInTheEnd) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.pass(1);
  d.leader.member_gone(NodeId(2), d.story.book, d.now);
  d.connected = false;
  EXPECT_THAT(d.pass(11.9), IsEmpty());
  EXPECT_THAT(d.pass(0.2), ElementsAre(HasSubstr("b: not heard")));
}

TEST(AgentLiveness, ANewLeaderGivesEverybodyItsFullTime) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.pass(1);
  d.follower.released(d.key("b"), AgentLiveness::End::kBroken, d.now);
  d.pass(2.9);
  d.leader.demote();
  EXPECT_THAT(d.pass(30), IsEmpty()) << "who does not lead decides nothing";
  d.leader.promote(d.story.book, d.now);
  EXPECT_THAT(d.pass(11.9), IsEmpty());
  EXPECT_THAT(d.pass(0.2), ElementsAre(HasSubstr("b: not heard for 12.0 s")));
}

TEST(AgentLiveness, AReportThatIsMissingIsMadeUpFor) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.pass(1);
  d.follower.held(d.key("c"), d.now);
  d.connected = false;
  d.talk();  // lost on the way
  d.connected = true;
  d.join("c", d.leader);
  d.leader.released(d.key("c"), AgentLiveness::End::kBroken, d.now);
  EXPECT_THAT(d.pass(30), IsEmpty()) << "the follower holds a call of c";
}

TEST(AgentLiveness, APromiseExcusesNeitherASilentAgentNorABrokenConnection) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.pass(1);
  d.story.promise("b", 60'000);
  d.follower.released(d.key("b"), AgentLiveness::End::kAnswered, d.now);
  EXPECT_THAT(d.pass(12), IsEmpty());
  EXPECT_THAT(d.pass(3), ElementsAre(HasSubstr("b: not heard")));
  LivenessCluster e;
  e.join("a", e.leader);
  e.join("b", e.follower);
  e.pass(1);
  e.story.promise("b", 60'000);
  e.follower.released(e.key("b"), AgentLiveness::End::kBroken, e.now);
  EXPECT_THAT(e.pass(4), ElementsAre(HasSubstr("b: its connection broke")));
}

TEST(AgentLiveness, ASuccessorWaitsForTheGraceOfAResetConnection) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.replace("b", AgentLiveness::End::kBroken);
  EXPECT_THAT(d.pass(2.4), IsEmpty());
  EXPECT_THAT(d.pass(1), ElementsAre(HasSubstr("b: its connection broke")));
  EXPECT_EQ(d.story.state_of("b"), v1::WAITING) << "the new one has the place";
  EXPECT_THAT(d.pass(100), IsEmpty());
}

/// It may live, and go on training until it has found out: another machine may have taken its name.
TEST(AgentLiveness, OneThatHasNotHungUpItselfHasItsTimeWhoeverWantsItsPlace) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.replace("b", AgentLiveness::End::kGivenUp);
  EXPECT_THAT(d.pass(2.4), IsEmpty());
  EXPECT_THAT(d.pass(0.2), ElementsAre(HasSubstr("b: its connection broke")));
  EXPECT_EQ(d.story.state_of("b"), v1::WAITING) << "the new one has the place";
}

TEST(AgentLiveness, TheLateCancellationOfAnOlderCallDoesNotShortenTheGrace) {
  for (const bool at_same_member : {false, true}) {
    LivenessCluster d;
    d.story.config.set_heartbeat_ms(30'000);
    d.join("a", d.leader);
    d.join("b", d.follower);
    AgentLiveness& newer = at_same_member ? d.follower : d.leader;
    newer.held(d.key("b"), d.now);
    d.pass(1);
    newer.released(d.key("b"), AgentLiveness::End::kGivenUp, d.now);
    d.pass(1);
    d.follower.released(d.key("b"), AgentLiveness::End::kBroken, d.now);
    EXPECT_THAT(d.pass(20.9), IsEmpty());
    EXPECT_THAT(d.pass(0.2), ElementsAre(HasSubstr("b: its connection broke or went silent")));
  }
}

TEST(AgentLiveness, WhoLeftIsForgotten) {
  LivenessCluster d;
  d.join("a", d.leader);
  d.join("b", d.follower);
  d.pass(1);
  d.story.leave("a");
  d.leader.released(d.key("a"), AgentLiveness::End::kAnswered, d.now);
  EXPECT_THAT(d.pass(30), IsEmpty());
  EXPECT_EQ(d.leader.watched(), 1u);
  EXPECT_EQ(d.leader.held_here(), 0u);
}

}  // namespace
}  // namespace rallypoint::server
