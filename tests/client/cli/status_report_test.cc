#include "client/cli/status_report.h"

#include <gmock/gmock.h>

#include "client/cli/member_choice.h"

namespace rallypoint::client::cli {
namespace {

using testing::AllOf;
using testing::ElementsAre;
using testing::HasSubstr;
using testing::Not;

/// Member 0xa0 + `number` of cluster 0xc1, which has three voters and is led by the first in term 2.
Probe healthy_probe(uint64_t number) {
  Probe probe{"http://n" + std::to_string(number), {}, true, Status::ok()};
  probe.status.mutable_header()->set_cluster_id(0xc1);
  probe.status.mutable_header()->set_member_id(0xa0 + number);
  probe.status.set_leader(0xa1);
  probe.status.set_raftterm(2);
  probe.status.set_raftappliedindex(10);
  for (uint64_t other = 1; other <= 3; ++other) {
    etcdserverpb::Member& member = *probe.list.add_members();
    member.set_id(0xa0 + other);
    member.set_name("n" + std::to_string(other));
    member.add_clienturls("http://" + member.name());
  }
  return probe;
}

Probe probe_without_identity(uint64_t number) {
  Probe probe{"http://n" + std::to_string(number), {}, true, Status::ok()};
  probe.status.mutable_header()->set_member_id(0xf0 + number);
  probe.status.add_errors("waits for n9");
  etcdserverpb::Member& self = *probe.list.add_members();
  self.set_id(0xf0 + number);
  self.set_name("n" + std::to_string(number));
  return probe;
}

Words roles_in(const StatusReport& report) {
  Words roles;
  for (const Words& row : report.table.rows) roles.push_back(row[3]);
  return roles;
}

TEST(StatusReport, OneMemberAtTwoUrlsIsOneLeader) {
  std::vector<Probe> probes = {healthy_probe(1), healthy_probe(1), healthy_probe(2), healthy_probe(3)};
  probes[0].url = "balancer:1";
  const StatusReport report = judge_status(probes);
  EXPECT_THAT(roles_in(report), ElementsAre("leader", "follower", "follower"));
  EXPECT_EQ(report.summary, "3 of 3 voting members answer; n1 leads");
  EXPECT_EQ(report.error, "");
  EXPECT_THAT(report.findings, ElementsAre());
}

TEST(StatusReport, ARivalThatOnlyAMemberSeesIsAnErrorThatEndsWithTheCommand) {
  std::vector<Probe> probes = {healthy_probe(1), healthy_probe(2), healthy_probe(3)};
  probes[1].status.add_errors("two clusters take writes: run rallypoint retire --data-dir /d");
  const StatusReport report = judge_status(probes);
  EXPECT_EQ(report.error, "two clusters take writes");
  EXPECT_THAT(report.advice,
              AllOf(HasSubstr("n2 at http://n2"), testing::EndsWith("rallypoint retire --data-dir /d")));
}

TEST(StatusReport, TwoLeadersOfOneTermAreAnErrorAndADeposedLeaderIsNone) {
  std::vector<Probe> probes = {healthy_probe(1), healthy_probe(2), healthy_probe(3)};
  probes[1].status.set_leader(0xa2);
  EXPECT_THAT(judge_status(probes).error,
              AllOf(HasSubstr("two leaders"), HasSubstr("n1 at http://n1 (id a1)"),
                    HasSubstr("n2 at http://n2 (id a2)")));
  probes[1].status.set_raftterm(3);
  EXPECT_THAT(roles_in(judge_status(probes)), ElementsAre("old leader", "leader", "follower"));
  EXPECT_EQ(judge_status(probes).error, "");
  probes[0].list.mutable_members()->DeleteSubrange(1, 2);  // Now it commits alone.
  EXPECT_THAT(judge_status(probes).error, HasSubstr("two leaders"));
}

TEST(StatusReport, MembersWithoutIdentityAreNoSecondClusterAndDoNotVote) {
  std::vector<Probe> probes = {probe_without_identity(1), probe_without_identity(2), healthy_probe(3)};
  probes[2].status.set_leader(0);
  probes[2].status.add_errors("not registered with a leader yet");
  const StatusReport report = judge_status(probes);
  EXPECT_THAT(roles_in(report), ElementsAre("no data", "no data", "follower"));
  EXPECT_EQ(report.summary, "1 of 3 voting members answer; nobody leads");
  EXPECT_THAT(report.member_errors, testing::Contains("n2: waits for n9"));
  EXPECT_THAT(report.advice, AllOf(HasSubstr("No data at n1 and n2."), HasSubstr("recover' on n3."),
                                   Not(HasSubstr("Start"))));
  probes.pop_back();
  EXPECT_THAT(judge_status(probes).error, HasSubstr("no cluster"));
  EXPECT_THAT(roles_in(judge_status(probes)), ElementsAre("no data", "no data"));
}

TEST(StatusReport, AMemberThatCatchesUpDoesNotVote) {
  for (const char* error :
       {"catching up with the leader; this member does not vote yet", "not registered with a leader yet"}) {
    std::vector<Probe> probes = {healthy_probe(1), healthy_probe(2), healthy_probe(3)};
    probes[2].status.add_errors(error);
    EXPECT_EQ(judge_status(probes).summary, "2 of 3 voting members answer; n1 leads");
  }
}

TEST(StatusReport, AVoterThatGetsNoWritesDoesNotCount) {
  std::vector<Probe> probes = {healthy_probe(1), healthy_probe(2), healthy_probe(3)};
  probes[2].status.set_leader(0);
  EXPECT_EQ(judge_status(probes).summary, "2 of 3 voting members answer; n1 leads; n3 is not current");
  probes[1].status.add_errors("it applies the writes late");
  probes[1].status.mutable_condition()->add_reasons("NOT_CURRENT");
  EXPECT_EQ(judge_status(probes).summary,
            "1 of 3 voting members answer; n1 leads; n2 and n3 are not current");
  EXPECT_EQ(judge_status(probes).error, "") << "their votes may still count";
}

TEST(StatusReport, NobodyIsToldToRecoverAClusterThatHealsItself) {
  std::vector<Probe> probes = {healthy_probe(1), {"http://n2", {}}, healthy_probe(3)};
  probes[2].status.add_errors("catching up, and not registered with a leader yet");
  EXPECT_THAT(judge_status(probes).advice,
              AllOf(HasSubstr("Writes go on by themselves"), Not(HasSubstr("recover"))));
  probes[0].status.set_leader(0);
  probes[2].status.set_leader(0xa2);  // It has just died.
  EXPECT_THAT(judge_status(probes).advice, AllOf(HasSubstr("An election"), Not(HasSubstr("recover"))));
}

TEST(StatusReport, AFollowerOfALeaderThatTheClientDoesNotReachIsNoSurvivor) {
  EXPECT_THAT(judge_status({healthy_probe(2)}).advice,
              AllOf(HasSubstr("still a leader according to n2"), Not(HasSubstr("recover"))));
}

TEST(StatusReport, WhatAMemberHasSeenAtThePeerPortsCounts) {
  std::vector<Probe> probes = {healthy_probe(3)};
  probes[0].status.set_leader(0);
  EXPECT_THAT(judge_status(probes).advice, HasSubstr("recover"));
  probes[0].status.mutable_condition()->add_seen_members("a1 RESTORED NO_TROUBLE");
  EXPECT_THAT(judge_status(probes).advice,
              AllOf(HasSubstr("A restored backup at n1; no answer from n2."), Not(HasSubstr("recover"))));
}

TEST(StatusReport, AMemberThatRefusesTheClientIsNotCalledDown) {
  const std::vector<Probe> probes = {
      healthy_probe(1),
      {"http://n2", {}, false, Status(Code::kUnauthenticated, "bad certificate")},
      {"http://n3", {}}};
  const StatusReport report = judge_status(probes);
  EXPECT_THAT(roles_in(report), ElementsAre("leader", "refuses", "no answer"));
  EXPECT_THAT(report.advice, AllOf(HasSubstr("No answer from n3."), HasSubstr("Nothing is known of n2."),
                                   Not(HasSubstr("recover"))));
}

TEST(StatusReport, AMemberIsDownOnlyIfNoOtherMemberReachesIt) {
  std::vector<Probe> probes = {healthy_probe(1), healthy_probe(2), {"http://n3", {}}};
  const auto add_view = [](Probe& probe, int64_t down_us) {
    v1::InspectClusterResponse::Member* member = probe.view.emplace().add_members();
    member->set_id(0xa3);
    member->set_state(v1::InspectClusterResponse::Member::DOWN);
    member->set_down_us(down_us);
    return member;
  };
  add_view(probes[0], 5'000'000)->set_was_never_up(true);
  EXPECT_THAT(judge_status(probes).findings, ElementsAre(testing::EndsWith("for at least 5.0 s")));
  v1::InspectClusterResponse::Member* second = add_view(probes[1], 12'000'000);
  EXPECT_THAT(roles_in(judge_status(probes)), ElementsAre("leader", "follower", "down"));
  EXPECT_THAT(judge_status(probes).findings, ElementsAre(testing::EndsWith("no answer for 12.0 s")));
  second->set_state(v1::InspectClusterResponse::Member::UP);
  EXPECT_THAT(roles_in(judge_status(probes)), ElementsAre("leader", "follower", "no answer"));
}

TEST(StatusReport, TheReasonsOfAMemberCountAndNotItsWords) {
  std::vector<Probe> probes = {healthy_probe(1), healthy_probe(2), probe_without_identity(3)};
  probes[0].status.add_errors("two clusters take writes: no");
  probes[0].status.mutable_condition()->add_reasons("");
  probes[1].status.add_errors("other words");
  probes[1].status.mutable_condition()->add_reasons("CATCHING_UP");
  probes[2].status.mutable_condition()->set_state("WAITING_RESTORED");
  EXPECT_THAT(roles_in(judge_status(probes)), ElementsAre("leader", "catching up", "keeps data"));
  EXPECT_THAT(judge_status(probes).error, HasSubstr("no majority"));
}

// Scripts read these tables. New facts go into JSON, or behind a new option.
TEST(StatusReport, TheReleasedTablesAreFixed) {
  std::vector<Probe> probes = {healthy_probe(1), probe_without_identity(2), {"http://n3", {}}};
  probes[0].status.set_dbsize(3'000'000);
  probes[0].status.set_dbsizeinuse(2'000'000);
  probes[0].view.emplace().mutable_storage()->set_live_bytes(1'000'000);
  v1::InspectClusterResponse::Member& down = *probes[0].view->add_members();
  down.set_id(0xa3);
  down.set_state(v1::InspectClusterResponse::Member::DOWN);
  probes[1].status.mutable_condition()->set_state("HELD_OLDER_COPY");
  for (const Compat compat : {Compat::kNone, Compat::k0_3})
    EXPECT_EQ(columns(judge_status(probes, compat).table, 0),
              "NAME  ID  URL        ROLE        TERM  APPLIED  BEHIND  ON DISK  LIVE     WITH HISTORY\n"
              "n1    a1  http://n1  leader      2     10       0       3.0 MB   1.0 MB   2.0 MB\n"
              "n2    a2  http://n2  keeps data  0     0                0 B      unknown  0 B\n"
              "n3    a3  http://n3  down\n");
  const StatusReport old = judge_status(probes, Compat::k0_2);
  EXPECT_EQ(columns(old.table, 0),
            "NAME  ID  URL        ROLE       TERM  APPLIED  BEHIND  ON DISK  LIVE\n"
            "n1    a1  http://n1  leader     2     10       0       3.0 MB   2.0 MB\n"
            "n2    a2  http://n2  no data    0     0                0 B      0 B\n"
            "n3    a3  http://n3  no answer\n");
  EXPECT_THAT(old.findings, ElementsAre());
}

TEST(StatusReport, AMemberWhoseUrlIsUnknownIsNotCalledDown) {
  std::vector<Probe> probes = {healthy_probe(2)};
  probes[0].status.set_raftappliedindex(0);
  for (const int other : {0, 2}) probes[0].list.mutable_members(other)->clear_clienturls();
  const StatusReport report = judge_status(probes);
  EXPECT_THAT(roles_in(report), ElementsAre("not asked", "no data", "not asked"));
  EXPECT_THAT(report.advice, AllOf(HasSubstr("Nothing is known of n1 and n3."), Not(HasSubstr("Start"))));
}

TEST(MemberChoice, AnIdWinsOverANameOnlyIfAMemberHasIt) {
  etcdserverpb::MemberListResponse list = healthy_probe(1).list;
  list.mutable_members(1)->set_name("a1");
  list.mutable_members(2)->set_name("b1");
  EXPECT_EQ(choose_member(list, "a1").id, 0xa1u);
  EXPECT_EQ(choose_member(list, "0xA2").id, 0xa2u);
  EXPECT_EQ(choose_member(list, "b1").id, 0xa3u);
  EXPECT_EQ(choose_member(list, "b2").id, 0xb2u);
  list.mutable_members(1)->set_name("b1");
  const Outcome ambiguous = choose_member(list, "b1").outcome;
  EXPECT_EQ(ambiguous.code, kExitBadArguments);
  EXPECT_THAT(ambiguous.hint, AllOf(HasSubstr("a2"), HasSubstr("a3")));
  list.mutable_members(1)->clear_name();
  EXPECT_EQ(choose_member(list, "").outcome.code, kExitBadArguments);
}

}  // namespace
}  // namespace rallypoint::client::cli
