// Pins the sentences that released clients, replicated rules or files on disk depend on. Each is taken from
// the code that makes it. If a test here fails, restore the sentence.
//
// These sentences are pinned by tests that already reach their state:
//   a restored member                     tests/server/lifecycle/founding/enrollment_test.cc
//   "no progress for"                     tests/server/training/state/hang_inquiry_test.cc
//   "its agent was stopped"               tests/server/training/state/healthy_job_test.cc
//   "database space exceeded" of a disk   tests/process/limits/test_full_disks.py
//   a retired member                      tests/process/recovery/test_disasters.py
//   "too many connections"                tests/process/cli/test_first_hour.py
//   "its check failed"                    tests/client/python/test_node_checks.py
//   all others that need a process        tests/process/api/test_reasons.py
#include <gmock/gmock.h>

#include "raft/base/known_texts.h"
#include "raft/base/reason.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/founding/hold.h"
#include "server/lifecycle/founding/self_check.h"
#include "server/node/view_publisher.h"
#include "tests/rendezvous/store/store_support.h"
#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server::released_sentences {
namespace {

using testing::HasSubstr;

/// A new client must find the same reason if an older member sends only the text.
void expect_sentence(const Status& status, Reason reason, const std::string& text) {
  EXPECT_EQ(status.message(), text);
  EXPECT_EQ(status.reason(), reason) << text;
  EXPECT_EQ(known_texts::received_error(status.code(), text).reason(), reason) << text;
}

TEST(ReleasedSentences, OfEtcd) {
  const std::pair<Reason, std::string> sentences[] = {
      {Reason::kNoLeader, "no leader"},
      {Reason::kUnhealthyCluster, "unhealthy cluster"},
      {Reason::kTooManyRequests, "too many requests"},
      {Reason::kTooManyOperations, "too many operations in txn request"},
      {Reason::kRequestTooLarge, "request is too large"},
      {Reason::kNoSpace, "mvcc: database space exceeded"},
      {Reason::kCompacted, "mvcc: required revision has been compacted"},
      {Reason::kFutureRevision, "mvcc: required revision is a future revision"},
      {Reason::kLeaseNotFound, "requested lease not found"},
      {Reason::kMemberNotFound, "member not found"},
      {Reason::kMemberExists, "member ID already exist"},
      {Reason::kPeerUrlExists, "Peer URLs already exists"},
      {Reason::kDowngradeInProgress, "cluster has a downgrade job in progress"},
      {Reason::kInvalidDowngradeTarget, "invalid downgrade target version"},
      {Reason::kWrongDowngradeFormat, "wrong downgrade target version format"},
      {Reason::kUserEmpty, "user name is empty"},
      {Reason::kAuthFailed, "authentication failed, invalid user ID or password"},
      {Reason::kAuthNotEnabled, "authentication is not enabled"},
      {Reason::kInvalidAuthToken, "invalid auth token"},
      {Reason::kOldAuthRevision, "revision of auth store is old"},
      {Reason::kPermissionDenied, "permission denied"},
      {Reason::kInvalidAuthManagement, "invalid auth management"},
      {Reason::kNoRootUser, "root user does not exist"},
      {Reason::kNoRootRole, "root user does not have root role"},
      {Reason::kUserNotFound, "user name not found"},
      {Reason::kUserExists, "user name already exists"},
      {Reason::kRoleNotFound, "role name not found"},
      {Reason::kRoleExists, "role name already exists"},
      {Reason::kRoleNotGranted, "role is not granted to the user"},
      {Reason::kPermissionNotGranted, "permission is not granted to the role"},
  };
  for (const auto& [reason, text] : sentences)
    expect_sentence(Status::of(reason), reason, "etcdserver: " + text);
}

class ReleasedRunSentences : public RallyStateTest {
 protected:
  void SetUp() override {
    change_version(kNewestClusterVersion);
    join();
  }
  Answer join(uint64_t after_round = 0) {
    v1::JoinRequest request;
    request.set_run("r");
    request.mutable_node()->set_name("a");
    request.mutable_node()->set_incarnation(7);
    request.mutable_node()->set_local_world_size(1);
    request.mutable_config()->set_min_nodes(1);
    request.set_after_round(after_round);
    request.set_agrees_on_saves(true);
    return apply(Kind::kJoin, request);
  }
  template <class Request>
  static Request of_node() {
    Request request;
    request.set_run("r");
    request.set_node("a");
    if constexpr (requires { request.round(); }) request.set_round(1);
    if constexpr (requires { request.save(); }) request.set_save(1);
    if constexpr (requires { request.save_ms(); }) request.set_save_ms(1000);
    if constexpr (requires { request.incarnation(); }) request.set_incarnation(7);
    return request;
  }
  [[nodiscard]] const v1::Run& run() const { return state->runs().find("r")->row(); }
};

TEST_F(ReleasedRunSentences, OfAClosedRun) {
  v1::CloseRequest close;
  close.set_run("r");
  close.set_by("b");
  close.set_reason("done");
  apply(Kind::kClose, close);
  expect_sentence(join().status, Reason::kRunClosed,
                  "run \"r\" was closed by b: done; reopen it, or use another run id");
  EXPECT_EQ(state->runs().find("r")->nodes().find("a")->second.row.gone_reason(),
            "was there when the run was closed");
}

TEST_F(ReleasedRunSentences, OfAFailureDuringASave) {
  v1::SaveRequest save;
  save.set_run("r");
  apply(Kind::kSave, save);
  auto fail = of_node<v1::FailRequest>();
  fail.set_reason("exit code 9");
  apply(Kind::kFail, fail);
  EXPECT_EQ(run().cause(), "a worker on node a failed: exit code 9");
  EXPECT_EQ(known_texts::worker_error_in(run().cause(), "", "a"), "exit code 9");
  EXPECT_EQ(run().save_failure(), "the round has ended");
  EXPECT_TRUE(known_texts::is_end_of_round(run().save_failure()));
  expect_sentence(apply(Kind::kConfirm, of_node<v1::ConfirmRequest>()).status, Reason::kRoundOver,
                  "round 1 of run \"r\" is over for that node");
}

TEST_F(ReleasedRunSentences, OfAMove) {
  auto notice = of_node<v1::NoticeRequest>();
  notice.set_saves(true);
  apply(Kind::kNotice, notice);
  apply(Kind::kAgree, of_node<v1::AgreeRequest>());
  apply(Kind::kConfirm, of_node<v1::ConfirmRequest>());
  EXPECT_EQ(run().cause(), "node a was told to stop; all workers saved first");
  EXPECT_TRUE(known_texts::is_move_after_save(run().cause()));
}

TEST_F(ReleasedRunSentences, OfACancellation) {
  v1::MoveRequest move;
  move.set_job("r");
  move.set_to(v1::JOB_CANCELLED);
  apply(Kind::kMoveJob, move);
  EXPECT_EQ(state->jobs().find("r")->row().cause(), "cancelled");
}

TEST_F(ReleasedRunSentences, OfAnEndedAttempt) {
  v1::StoreRequest set;
  set.set_run("r");
  set.set_attempt(1);
  set.set_operation(v1::STORE_SET);
  set.add_keys("k");
  set.add_values("v");
  apply(Kind::kFail, of_node<v1::FailRequest>());
  join(/*after_round=*/1);
  expect_sentence(apply(Kind::kStoreCall, set).status, Reason::kAttemptOver,
                  "attempt 1 of run 'r' is over: attempt 2 is under way");
  set.set_run("s");
  expect_sentence(apply(Kind::kStoreCall, set).status, Reason::kAttemptOver,
                  "attempt 1 of run 's' is over, or has never begun: no attempt of that run is under way");
}

TEST(ReleasedSentences, OfAFullWorkerStore) {
  const rendezvous::StoreTable table("r", 1);
  expect_sentence(table.room_for(2, 0, {.entries_max = 1}), Reason::kStoreFull,
                  "the worker store of run 'r', attempt 1, is full: 0 keys and queue items of at most 1");
  expect_sentence(table.room_for(0, 2, {.bytes_max = 1}), Reason::kStoreFull,
                  "the worker store of run 'r', attempt 1, is full: 0 bytes of at most 1");
}

TEST(ReleasedSentences, OfAllWorkerStores) {
  rendezvous::WorkerStore::Limits limits;
  limits.bytes_max = 1;
  rendezvous::StoreFixture fixture(limits);
  const v1::StoreRequest set = rendezvous::store_request(v1::STORE_SET, {"k"}, {"v"});
  const std::string text = "the worker stores of this cluster are full: 0 bytes of at most 1";
  expect_sentence(fixture.apply(set).status, Reason::kStoreFull, text);
  fixture.moment.version = kNewestClusterVersion;
  fixture.store.set_version(kNewestClusterVersion);
  expect_sentence(
      fixture.apply(set).status, Reason::kAllStoresFull,
      text + "; 'rallypoint store list' shows the stores, and 'rallypoint store clear RUN' removes one");
}

TEST(ReleasedSentences, OfAMemberThatCannotServe) {
  const std::pair<Reason, std::string> sentences[] = {
      {Reason::kUnregistered, "not registered with a leader yet"},
      {Reason::kUnregisteredWithoutVote, "not registered with a leader yet; this member does not vote yet"},
      {Reason::kCatchingUpUnregistered, "catching up, and not registered with a leader yet"},
      {Reason::kCatchingUp, "catching up with the leader; this member does not vote yet"}};
  for (const auto& [reason, text] : sentences) {
    EXPECT_EQ(unhealthy_text(reason), text);
    EXPECT_EQ(known_texts::condition(text), reason);
  }
}

/// The answer of member `self` of a cluster of two.
pb::ClusterAnswer answer_of_member(uint64_t cluster, uint64_t self, uint64_t leader) {
  pb::ClusterAnswer answer;
  answer.set_stage(pb::ClusterAnswer::MEMBER);
  answer.set_cluster_id(cluster);
  answer.set_applied(10);
  answer.set_leader(leader);
  answer.mutable_progress()->set_last_index(10);
  for (uint64_t id = 1; id <= 2; ++id) {
    pb::ClusterInfo::Member& member = *answer.mutable_info()->add_members();
    member.set_id(id);
    member.set_name("n" + std::to_string(id));
    member.add_peer_urls("http://" + member.name());
    if (id == self) *answer.mutable_self() = member;
  }
  return answer;
}

TEST(ReleasedSentences, OfAdviceAboutPeers) {
  const auto expect_advice = [](uint64_t leader, const Survey& survey, Reason reason, const char* pattern) {
    const Finding finding = check_self(answer_of_member(7, 1, leader), true, survey);
    EXPECT_THAT(finding.text, testing::MatchesRegex(pattern));
    EXPECT_EQ(finding.reason, reason) << finding.text;
    EXPECT_EQ(known_texts::condition(finding.text), reason) << finding.text;
  };
  expect_advice(1, {{"http://n2", {}, answer_of_member(8, 2, 2)}}, Reason::kRivalCluster,
                "two clusters take writes: .*");
  expect_advice(0, {{"http://n2", {Code::kFailedPrecondition, "old", Reason::kCertificateExpired}, {}}},
                Reason::kPeerCertificateOutOfDate, "no leader: a certificate.*");
  expect_advice(0, {{"http://n2", Status::unavailable("certificate expired"), {}}}, Reason::kAwaitsLeader,
                "no leader: .*");
  PeerAnswer moved{"http://new", {}, answer_of_member(7, 2, 0)};
  moved.answer.add_advertised_urls(moved.url);
  expect_advice(0, {{"http://n2", Status::unavailable("refused"), {}}, moved}, Reason::kPeersMoved,
                "no leader: .*a new peer URL at.*");
}

TEST(ReleasedSentences, OfAMemberThatKeepsItsData) {
  Hold hold{{}, answer_of_member(7, 1, 0)};
  hold.way.set_cause(pb::WayBack::OLDER_COPY);
  EXPECT_THAT(hold.advice({}), HasSubstr("keeps its data"));
  EXPECT_EQ(known_texts::state_in(hold.advice({})), Reason::kHeld);
  EXPECT_EQ(lifecycle_state_of(hold.answer()), Reason::kHeldOlderCopy);

  PeerAnswer successor{"http://n2", {}, answer_of_member(8, 2, 2)};
  successor.answer.mutable_info()->add_predecessors(7);
  const std::string superseded = check_self(hold.data, false, {successor}).text;
  EXPECT_THAT(superseded, HasSubstr("keeps its data"));
  EXPECT_EQ(known_texts::state_in(superseded), Reason::kHeldSuperseded);
}

TEST(ReleasedSentences, OfTheFileDiverged) {
  EXPECT_STREQ(kOlderCopyReason,
               "the data directory is an older copy: it lacks entries that this member has acknowledged");
  EXPECT_STREQ(
      kLostWritesReason,
      "the cluster has lost writes that this member has, as when the volumes of a majority are rolled back");
  EXPECT_STREQ(kJoinsAnewReason, "the member had left its cluster, and joins anew");
}

}  // namespace
}  // namespace rallypoint::server::released_sentences
