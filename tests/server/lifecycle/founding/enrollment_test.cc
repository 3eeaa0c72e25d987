// server/lifecycle/founding/enrollment.h with answers that real processes give only rarely, or only in older
// releases.
#include "server/lifecycle/founding/enrollment.h"

#include <gmock/gmock.h>

#include "raft/base/known_texts.h"
#include "raft/base/reason.h"
#include "server/common/config/embedded.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/startup/waiting_state.h"

namespace rallypoint::server {
namespace {

using EnrollmentKind = Enrollment::Decision::Kind;

class EnrollmentTest : public testing::Test {
 protected:
  static std::string url_of(const std::string& name) { return "http://" + name + ":2380"; }
  void start(const std::string& name, std::vector<std::string> more = {}, Enrollment::Inputs inputs = {}) {
    more.insert(more.begin(),
                {"--name", name, "--initial-cluster", "a=http://a:2380,b=http://b:2380,c=http://c:2380"});
    options_ = parse_options(more, {}).options.value();
    inputs.process = 1;
    inputs.drawn_id = 0xD1CE;
    inputs.same_port = [](const std::string&, const std::string&) { return false; };
    enrollment_.emplace(options_, std::move(inputs), Instant());
  }
  static PeerAnswer silent(const std::string& name) {
    return {url_of(name), Status::unavailable("refused"), {}};
  }
  PeerAnswer waiting(const std::string& name) {
    PeerAnswer one{url_of(name), {}, {}};
    one.answer.set_stage(pb::ClusterAnswer::WAITING);
    one.answer.set_token(hash_of("etcd-cluster"));
    one.answer.mutable_self()->set_name(name);
    one.answer.mutable_self()->add_peer_urls(url_of(name));
    *one.answer.mutable_plan() = enrollment_->plan();
    one.answer.mutable_plan()->set_founds_empty(true);
    return one;
  }
  /// The members get the ids 1, 2, 3 and so on.
  static PeerAnswer member(const std::string& name, uint64_t cluster, const std::vector<std::string>& names) {
    PeerAnswer one{url_of(name), {}, {}};
    one.answer.set_stage(pb::ClusterAnswer::MEMBER);
    one.answer.set_cluster_id(cluster);
    one.answer.set_applied(10);
    for (const std::string& other : names) {
      pb::ClusterInfo::Member& listed = *one.answer.mutable_info()->add_members();
      listed.set_id(static_cast<uint64_t>(one.answer.info().members_size()));
      listed.set_name(other);
      listed.add_peer_urls(url_of(other));
      if (other == name) *one.answer.mutable_self() = listed;
    }
    one.answer.set_leader(one.answer.self().id());
    return one;
  }
  Enrollment::Decision decide(const Survey& survey) { return enrollment_->decide(survey, Instant()); }

  Options options_;
  std::optional<Enrollment> enrollment_;
};

TEST_F(EnrollmentTest, OnlyTheFirstFounderByNameDrawsTheId) {
  start("b");
  EXPECT_EQ(decide({waiting("a"), waiting("c")}).kind, EnrollmentKind::kWait);
  start("a");
  EXPECT_THAT(decide({waiting("b"), silent("c")}).text, testing::HasSubstr("no answer from c (refused)"));
  const Enrollment::Decision decision = decide({waiting("b"), waiting("c")});
  EXPECT_EQ(decision.kind, EnrollmentKind::kFound);
  EXPECT_EQ(decision.cluster_id, 0xD1CEU);
  EXPECT_EQ(decision.membership, enrollment_->expected_founding()->membership);
}

class LoneFounder : public EnrollmentTest {
 protected:
  void start_alone(const std::string& listened, const std::string& advertised) {
    start("a", {"--initial-cluster=a=" + advertised, "--initial-advertise-peer-urls=" + advertised,
                "--listen-peer-urls=" + listened});
  }
  bool holds_clients() {
    const Enrollment::Decision decision = decide({});
    pb::ClusterAnswer description;
    *description.mutable_plan() = enrollment_->plan();
    return is_about_to_found_alone(description, {decision.text, decision.reason});
  }
};

TEST_F(LoneFounder, WaitsForACallIfOtherMachinesCanReachIt) {
  for (const char* listened : {"http://0.0.0.0:2380", "http://[::]:2380", "http://10.0.0.1:2380"}) {
    start_alone(listened, url_of("a"));
    EXPECT_TRUE(holds_clients()) << listened;
    EXPECT_EQ(enrollment_->decide({}, Instant() + kWaitForCallers).kind, EnrollmentKind::kFound);
  }
}

TEST_F(LoneFounder, JoinsTheClusterThatCallsIt) {
  start_alone("http://0.0.0.0:2380", url_of("a"));
  enrollment_->add_caller(url_of("b"));
  EXPECT_EQ(decide({member("b", 7, {"a", "b", "c"})}).kind, EnrollmentKind::kJoin);
}

TEST_F(LoneFounder, FoundsAtOnceOnLoopbackOrEmbedded) {
  start_alone("http://127.0.0.1:2380", url_of("a"));
  EXPECT_EQ(decide({}).kind, EnrollmentKind::kFound);
  start_alone("http://0.0.0.0:2380", "http://localhost:2380");
  EXPECT_EQ(decide({}).kind, EnrollmentKind::kFound);
  start_alone("http://0.0.0.0:2380", url_of("a"));
  options_.initial_cluster_token = kEmbeddedToken;
  EXPECT_EQ(decide({}).kind, EnrollmentKind::kFound);
}

TEST_F(LoneFounder, OneOfSeveralFoundersHoldsNoClients) {
  start("a");
  EXPECT_FALSE(holds_clients());
}

// `rallypoint status` of release 0.3.0 searches these words.
TEST_F(EnrollmentTest, ARestoredMemberWaitsWithTheReleasedSentences) {
  pb::Identity::Restored restored;
  restored.set_hash("h");
  start("a", {}, {.restored = restored});
  const Enrollment::Decision alone = decide({silent("b"), silent("c")});
  EXPECT_EQ(alone.reason, Reason::kAwaitsFounders);
  EXPECT_EQ(known_texts::state_in(alone.text), Reason::kWaitingRestored);
  PeerAnswer other = member("b", 7, {"a", "b", "c"});
  const Enrollment::Decision conflict = decide({other, silent("c")});
  EXPECT_THAT(conflict.text, testing::HasSubstr("stop it and restore the same file there"));
  EXPECT_EQ(conflict.reason, Reason::kRestoreConflict);
  EXPECT_EQ(known_texts::condition(conflict.text), conflict.reason);
  other.answer.mutable_info()->set_restored_hash("h");
  other.answer.set_leader(0);
  const std::string joins = decide({other, silent("c")}).text;
  EXPECT_THAT(joins, testing::HasSubstr("keeps its data"));
  EXPECT_EQ(known_texts::state_in(joins), Reason::kHeld);
}

TEST_F(EnrollmentTest, DataOfEtcdKeepsOlderReleasesFromFoundingAndIsImportedBesideThem) {
  pb::EtcdOffer offer;
  offer.add_voters();
  start("b", {"--initial-cluster-state=existing", "--restore-from=backups"}, {.etcd = offer});
  // Release 167f408 founds or restores only if each other founder has one of these.
  EXPECT_FALSE(enrollment_->plan().founds_empty());
  EXPECT_EQ(enrollment_->plan().backup(), pb::ClusterAnswer::Plan::NO_BACKUP);
  Survey survey = {waiting("a"), waiting("c")};
  for (PeerAnswer& older : survey) {
    older.answer.mutable_plan()->clear_etcd();
    older.answer.mutable_plan()->clear_agrees_to_import();
  }
  const auto decide_later = [&] { return enrollment_->decide(survey, Instant() + kWaitForCallers); };
  EXPECT_EQ(decide(survey).kind, EnrollmentKind::kWait);
  EXPECT_EQ(decide_later().kind, EnrollmentKind::kImport);
  survey[0].answer.mutable_plan()->add_offers();
  EXPECT_THAT(decide_later().text, testing::HasSubstr("both data of etcd and a backup"));
  survey[1].answer.mutable_plan()->set_has_imported(true);
  EXPECT_THAT(decide_later().text, testing::HasSubstr("c has imported data of etcd before"));
}

TEST_F(EnrollmentTest, AVoterOfEtcdBecomesAFounderOnlyIfItCanTakeTheListOfItsData) {
  // The options lack c, or have the URL that it had before it was replaced.
  for (const std::string more : {"", ",c=http://former:2380"}) {
    pb::EtcdOffer offer;
    offer.set_member_id(1);
    *offer.mutable_voters() = member("a", 7, {"a", "b", "c"}).answer.info().members();
    start("a", {"--initial-cluster=a=http://a:2380,b=http://b:2380" + more}, {.etcd = offer});
    const int listed = enrollment_->plan().founders_size();
    Survey survey = {waiting("b"), waiting("c")};
    survey[1].answer.mutable_plan()->set_has_recorded_list(false);
    decide(survey);
    EXPECT_EQ(enrollment_->plan().given_founders_size(), 0);
    survey[1].answer.mutable_plan()->set_has_recorded_list(true);
    decide(survey);
    EXPECT_EQ(enrollment_->plan().given_founders_size(), listed);
    EXPECT_EQ(enrollment_->plan().founders(2).peer_urls(0), url_of("c"));
  }
}

TEST_F(EnrollmentTest, ARestoredMemberWaitsForAFounderThatListsAnUnknownMember) {
  pb::Identity::Restored restored;
  restored.set_hash("h");
  *restored.mutable_founders() = member("a", 7, {"a", "b", "c"}).answer.info().members();
  for (pb::ClusterInfo::Member& founder : *restored.mutable_founders()) founder.clear_id();
  start("a", {}, {.directory = DirectoryId(1), .restored = restored});
  Survey survey = {waiting("b"), waiting("c")};
  for (PeerAnswer& empty : survey) {
    empty.answer.mutable_plan()->clear_restored();
    empty.answer.mutable_plan()->set_agrees_to_import(true);
  }
  pb::ClusterAnswer::Plan& plan = *survey[0].answer.mutable_plan();
  *plan.mutable_founders() = member("b", 7, {"a", "b", "c", "d"}).answer.info().members();
  EXPECT_THAT(decide(survey).text, testing::HasSubstr("b would found the cluster with other members"));
  *plan.mutable_founders() = member("b", 7, {"a", "b"}).answer.info().members();
  EXPECT_EQ(decide(survey).kind, EnrollmentKind::kFound);
}

TEST_F(EnrollmentTest, ARestoredFounderThatWouldNotJumpGetsItsDataFromTheLeader) {
  pb::Identity::Restored restored;
  restored.set_hash("h");
  start("b", {}, {.directory = DirectoryId(2), .restored = restored});
  Survey survey = {waiting("a"), waiting("c")};
  survey[0].answer.set_directory(1);
  survey[0].answer.mutable_plan()->set_restored("h");  // Release 0.5.0 says this.
  survey[1].answer.set_directory(3);
  const Enrollment::Decision decision = decide(survey);
  ASSERT_EQ(decision.kind, EnrollmentKind::kFound);
  EXPECT_EQ(decision.membership.voters.size(), 2u);
  EXPECT_EQ(decision.membership.returning.size(), 1u);
}

TEST_F(EnrollmentTest, NoEmptyClusterIsFoundedWhileAnyProcessHasDataOfEtcd) {
  start("a");
  PeerAnswer guest = waiting("d");
  guest.answer.mutable_plan()->mutable_etcd();
  EXPECT_THAT(decide({waiting("b"), waiting("c"), guest}).text, testing::HasSubstr("data of etcd at d"));
}

TEST_F(EnrollmentTest, AFounderOfAnOlderReleaseIsFollowedOnlyIfItHasTheSameOptions) {
  start("a");
  PeerAnswer older{url_of("b"), {}, {}};
  *older.answer.mutable_info() = cluster_info_of(enrollment_->expected_founding()->membership);
  older.answer.set_cluster_id(1);
  EXPECT_EQ(decide({older, silent("c")}).kind, EnrollmentKind::kWait);
  older.answer.set_cluster_id(0x84F14E7C5408CA10);  // what those releases compute from these options
  EXPECT_EQ(decide({older, silent("c")}).cluster_id, older.answer.cluster_id());
}

TEST_F(EnrollmentTest, NobodyFoundsWhileAMemberOfAClusterThatWasSeenMayStillRun) {
  start("a");
  PeerAnswer leaderless = member("d", 7, {"a", "b", "c", "d", "e"});
  leaderless.answer.set_leader(0);
  EXPECT_EQ(decide({waiting("b"), waiting("c"), leaderless}).kind, EnrollmentKind::kWait);
  EXPECT_THAT(enrollment_->urls_to_ask(), testing::Contains(url_of("e")));
  EXPECT_EQ(decide({waiting("b"), waiting("c"), waiting("d"), silent("e")}).kind, EnrollmentKind::kWait);
  EXPECT_EQ(decide({waiting("b"), waiting("c"), waiting("d"), waiting("e")}).kind, EnrollmentKind::kFound);
}

TEST_F(EnrollmentTest, NobodyFoundsWhileAMemberCallsThatCannotBeAsked) {
  start("a");
  enrollment_->add_caller(url_of("d"));
  const Survey survey = {waiting("b"), waiting("c"), silent("d")};
  EXPECT_EQ(decide(survey).kind, EnrollmentKind::kWait);
  EXPECT_EQ(enrollment_->decide(survey, Instant() + Duration::seconds(5)).kind, EnrollmentKind::kFound);
}

TEST_F(EnrollmentTest, ACallerThatAnswersAtAnotherOfItsUrlsDelaysNobody) {
  start("a");
  enrollment_->add_caller(url_of("dead"));
  PeerAnswer caller = waiting("b");
  caller.answer.mutable_self()->add_peer_urls(url_of("dead"));
  EXPECT_EQ(decide({caller, waiting("c"), silent("dead")}).kind, EnrollmentKind::kFound);
}

TEST_F(EnrollmentTest, ADirectoryThatWasSetAsideNeverFounds) {
  start("a", {}, {.way_back = pb::WayBack(), .same_port = nullptr});
  EXPECT_EQ(decide({waiting("b"), waiting("c")}).kind, EnrollmentKind::kWait);
  EXPECT_FALSE(enrollment_->plan().founds_empty());
}

TEST_F(EnrollmentTest, OfTwoClustersOnlyTheSuccessorOfOneWithoutALeaderIsChosen) {
  start("a");
  PeerAnswer second = member("c", 8, {"c", "a"});
  EXPECT_THAT(decide({member("b", 7, {"a", "b"}), second}).text, testing::HasSubstr("different clusters"));
  second.answer.mutable_info()->add_predecessors(7);
  PeerAnswer first = member("b", 7, {"a", "b"});
  EXPECT_THAT(decide({first, second}).text, testing::HasSubstr("different clusters"));
  first.answer.set_leader(0);
  const Enrollment::Decision decision = decide({first, second});
  EXPECT_EQ(decision.cluster_id, 8U);
  EXPECT_EQ(decision.member, NodeId(2));
  EXPECT_TRUE(decision.membership.voters.empty());
}

TEST_F(EnrollmentTest, TheLeadersListCountsAboveAFollowers) {
  start("a", {"--initial-cluster-state=existing"});
  PeerAnswer follower = member("b", 7, {"a", "b", "c"});
  follower.answer.set_leader(3);
  EXPECT_EQ(decide({follower, member("c", 7, {"gone", "b", "c", "a"})}).member, NodeId(4));
}

TEST(JoinOptions, AddressesAreReadAsPeopleWriteThem) {
  const auto parsed = parse_options({"--join", " a, b:1 ,[::1],n=https://c:2,http://a:2380,"}, {});
  ASSERT_TRUE(parsed.options) << parsed.error;
  std::vector<std::string> urls;
  for (const Url& url : parsed.options->join) urls.push_back(url.to_string());
  EXPECT_THAT(urls, testing::ElementsAre("http://a:2380", "http://b:1", "http://[::1]:2380", "https://c:2"));
  EXPECT_THAT(parse_options({"--join=a:b"}, {}).error, testing::HasSubstr("--join: \"a:b\""));
  EXPECT_THAT(parse_options({"--join=a", "--listen-peer-urls=http://0.0.0.0:2380"}, {}).error,
              testing::HasSubstr("--initial-advertise-peer-urls"));
}

}  // namespace
}  // namespace rallypoint::server
