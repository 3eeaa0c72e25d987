// The stream of watches without a stream: what resumes from where, and what is told.
#include "client/sessions/watch_session.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "raft/base/random.h"

namespace rallypoint::client {
namespace {

using etcdserverpb::WatchRequest;
using etcdserverpb::WatchResponse;
using testing::ElementsAre;
using What = WatchNews::What;

class Watches : public testing::Test {
 protected:
  /// Takes what the session wants; news go to `told`.
  WatchSession::Actions act() {
    auto actions = session.take_actions();
    for (auto& [id, news] : actions.news) told.emplace_back(id, news);
    for (const auto& bytes : actions.sends) {
      WatchRequest request;
      EXPECT_TRUE(request.ParseFromString(bytes));
      if (request.has_create_request()) creates.push_back(request.create_request());
      if (request.has_cancel_request()) cancels.push_back(request.cancel_request().watch_id());
      if (request.has_progress_request()) ++progress_requests;
    }
    return actions;
  }
  void receive(const WatchResponse& response) { session.on_message(response.SerializeAsString()); }
  WatchResponse from(int64_t wire_id, int64_t revision) const {
    WatchResponse response;
    response.mutable_header()->set_cluster_id(cluster);
    response.mutable_header()->set_revision(revision);
    response.set_watch_id(wire_id);
    return response;
  }
  WatchResponse created(int64_t wire_id, int64_t revision) const {
    auto response = from(wire_id, revision);
    response.set_created(true);
    return response;
  }
  WatchResponse events(int64_t wire_id, std::vector<int64_t> revisions, bool fragment = false) const {
    auto response = from(wire_id, revisions.back());
    for (const int64_t revision : revisions) response.add_events()->mutable_kv()->set_mod_revision(revision);
    response.set_fragment(fragment);
    return response;
  }
  WatchSession::Actions lose(Status status = Status::unavailable("gone")) {
    session.on_end(status);
    return act();
  }
  /// The stream breaks and is opened again; the create that the one watch sends is the last of `creates`.
  void lose_and_reopen() {
    ASSERT_TRUE(lose().open_after.has_value());
    session.reopen();
    ASSERT_TRUE(act().open);
  }
  std::vector<int64_t> told_revisions() const {
    std::vector<int64_t> revisions;
    for (const auto& [id, news] : told)
      if (news.what == What::kEvents)
        for (const auto& event : news.events) revisions.push_back(event.kv().mod_revision());
    return revisions;
  }
  std::vector<What> told_kinds() const {
    std::vector<What> kinds;
    for (const auto& [id, news] : told) kinds.push_back(news.what);
    return kinds;
  }

  WatchSession session;
  std::vector<std::pair<WatchSession::Id, WatchNews>> told;
  std::vector<etcdserverpb::WatchCreateRequest> creates;
  std::vector<int64_t> cancels;
  int progress_requests = 0;
  uint64_t cluster = 7;
};

TEST_F(Watches, OneFromNowOnBeginsWhereTheServerSays) {
  const auto id = session.add("k", {});
  EXPECT_TRUE(act().open);
  ASSERT_EQ(creates.size(), 1U);
  EXPECT_EQ(creates[0].start_revision(), 0);
  receive(created(creates[0].watch_id(), 41));
  act();
  EXPECT_THAT(told_kinds(), ElementsAre(What::kStarted));
  EXPECT_EQ(told[0].second.revision, 42);
  EXPECT_EQ(session.next_revision(id), 42);
}

TEST_F(Watches, GoesOnBehindTheLastEventAfterALoss) {
  session.add("k", {});
  act();
  receive(created(creates[0].watch_id(), 10));
  receive(events(creates[0].watch_id(), {11, 12, 12}));
  act();
  lose_and_reopen();
  ASSERT_EQ(creates.size(), 2U);
  EXPECT_EQ(creates[1].start_revision(), 13);
  EXPECT_NE(creates[1].watch_id(), creates[0].watch_id());
  receive(created(creates[1].watch_id(), 20));
  receive(events(creates[1].watch_id(), {13, 20}));
  act();
  EXPECT_THAT(told_revisions(), ElementsAre(11, 12, 12, 13, 20));
  EXPECT_THAT(told_kinds(), ElementsAre(What::kStarted, What::kEvents, What::kInterrupted, What::kEvents)) << "it starts once";
}

TEST_F(Watches, OneThatHadNotStartedIsNotTakenForStarted) {
  session.add("k", {});
  act();
  lose_and_reopen();
  EXPECT_EQ(creates.back().start_revision(), 0);
  receive(created(creates.back().watch_id(), 30));
  act();
  EXPECT_THAT(told_kinds(), ElementsAre(What::kInterrupted, What::kStarted));
  EXPECT_EQ(told[1].second.revision, 31);
}

TEST_F(Watches, AHalfToldRevisionIsToldWholeAfterALoss) {
  session.add("k", {.start_revision = 5});
  act();
  receive(created(creates[0].watch_id(), 9));
  receive(events(creates[0].watch_id(), {5, 6}, true));
  act();
  EXPECT_THAT(told_revisions(), ElementsAre()) << "the rest of 6 has not come";
  lose_and_reopen();
  EXPECT_EQ(creates.back().start_revision(), 5);
  receive(created(creates.back().watch_id(), 9));
  receive(events(creates.back().watch_id(), {5, 6}, true));
  receive(events(creates.back().watch_id(), {6}));
  act();
  EXPECT_THAT(told_revisions(), ElementsAre(5, 6, 6));
}

TEST_F(Watches, AnEventThatWasToldIsNotToldAgain) {
  session.add("k", {.start_revision = 5});
  act();
  receive(created(creates[0].watch_id(), 9));
  receive(events(creates[0].watch_id(), {5, 6}));
  receive(events(creates[0].watch_id(), {6, 7}));
  act();
  EXPECT_THAT(told_revisions(), ElementsAre(5, 6, 7));
}

TEST_F(Watches, ANoteOfProgressIsABookmark) {
  const auto id = session.add("k", {.start_revision = 5, .progress_notify = true});
  act();
  EXPECT_TRUE(creates[0].progress_notify());
  receive(created(creates[0].watch_id(), 9));
  receive(from(creates[0].watch_id(), 100));
  act();
  EXPECT_THAT(told_kinds(), ElementsAre(What::kStarted, What::kProgress));
  EXPECT_EQ(told[1].second.revision, 100);
  EXPECT_EQ(session.next_revision(id), 101);
  lose_and_reopen();
  EXPECT_EQ(creates.back().start_revision(), 101) << "nothing up to 100 need be read again, so its compaction does no harm";
}

TEST_F(Watches, AMemberThatLagsVouchesForNothing) {
  const auto id = session.add("k", {.start_revision = 50});
  act();
  receive(created(creates[0].watch_id(), 20));
  receive(from(creates[0].watch_id(), 30));
  act();
  EXPECT_THAT(told_kinds(), ElementsAre(What::kStarted));
  EXPECT_EQ(session.next_revision(id), 50);
}

TEST_F(Watches, AStreamsNoteIsForThoseThatItsServerHas) {
  const auto old = session.add("a", {});
  act();
  receive(created(creates[0].watch_id(), 10));
  const auto young = session.add("b", {.start_revision = 3});
  session.request_progress();
  act();
  EXPECT_EQ(progress_requests, 1);
  receive(from(-1, 15));
  act();
  EXPECT_EQ(session.next_revision(old), 16);
  EXPECT_EQ(session.next_revision(young), 3) << "it was not there yet";
}

TEST_F(Watches, CompactionIsToldAsItself) {
  session.add("k", {.start_revision = 5});
  session.add("other", {});
  act();
  receive(created(creates[0].watch_id(), 90));
  receive(created(creates[1].watch_id(), 90));
  auto gone = from(creates[0].watch_id(), 90);
  gone.set_canceled(true);
  gone.set_compact_revision(77);
  receive(gone);
  act();
  EXPECT_THAT(told_kinds(), ElementsAre(What::kStarted, What::kStarted, What::kCompacted));
  EXPECT_EQ(told[2].first, 1U);
  EXPECT_EQ(told[2].second.revision, 77);
  lose_and_reopen();
  EXPECT_EQ(creates.size(), 3U) << "only the other one is made again";
}

TEST_F(Watches, ARefusedOneIsTheOldestThatWaits) {
  session.add("a", {});
  session.add("b", {});
  act();
  receive(created(creates[0].watch_id(), 10));
  auto refused = created(-1, 10);
  refused.set_canceled(true);
  refused.set_cancel_reason("etcdserver: permission denied");
  receive(refused);
  act();
  ASSERT_THAT(told_kinds(), ElementsAre(What::kStarted, What::kEnded));
  EXPECT_EQ(told[1].first, 2U);
  EXPECT_EQ(told[1].second.status.code(), Code::kPermissionDenied);
}

TEST_F(Watches, ARemovedOneHearsNothingAndTheLastOneClosesTheStream) {
  const auto first = session.add("a", {});
  const auto second = session.add("b", {});
  act();
  receive(created(creates[0].watch_id(), 10));
  receive(created(creates[1].watch_id(), 10));
  session.remove(first);
  EXPECT_FALSE(act().close);
  EXPECT_THAT(cancels, ElementsAre(creates[0].watch_id()));
  told.clear();
  receive(events(creates[0].watch_id(), {11}));
  act();
  EXPECT_TRUE(told.empty());
  session.remove(second);
  EXPECT_TRUE(act().close);
  session.add("c", {});
  EXPECT_TRUE(act().open) << "and the next one opens another";
}

TEST_F(Watches, APausedOneGoesOnWithoutALossOrARepeat) {
  const auto id = session.add("k", {});
  act();
  receive(created(creates[0].watch_id(), 10));
  receive(events(creates[0].watch_id(), {11}));
  session.pause(id);
  act();
  EXPECT_THAT(cancels, ElementsAre(creates[0].watch_id()));
  receive(events(creates[0].watch_id(), {12}));  // was on its way
  act();
  lose_and_reopen();
  EXPECT_EQ(creates.size(), 1U) << "paused is paused";
  session.go_on(id);
  act();
  ASSERT_EQ(creates.size(), 2U);
  EXPECT_EQ(creates[1].start_revision(), 12);
  receive(created(creates[1].watch_id(), 13));
  receive(events(creates[1].watch_id(), {12, 13}));
  act();
  EXPECT_THAT(told_revisions(), ElementsAre(11, 12, 13));
}

TEST_F(Watches, AnotherClusterIsTheEnd) {
  session.add("k", {});
  act();
  receive(created(creates[0].watch_id(), 10));
  act();
  lose_and_reopen();
  cluster = 8;
  receive(created(creates.back().watch_id(), 10));
  EXPECT_TRUE(act().close);
  EXPECT_EQ(told.back().second.what, What::kEnded);
  EXPECT_EQ(told.back().second.status.code(), Code::kFailedPrecondition);
}

TEST_F(Watches, PausesGrowWhileNobodyAnswers) {
  session.add("k", {});
  act();
  std::vector<int64_t> pauses;
  for (int i = 0; i < 9; ++i) {
    pauses.push_back(lose().open_after->us / 1000);
    session.reopen();
    act();
  }
  EXPECT_THAT(pauses, ElementsAre(20, 40, 80, 160, 320, 640, 1000, 1000, 1000));
  EXPECT_THAT(told_kinds(), ElementsAre(What::kInterrupted)) << "one interruption, told once";
  receive(created(creates.back().watch_id(), 10));
  EXPECT_EQ(lose().open_after->us / 1000, 20);
}

TEST_F(Watches, WhatAnotherMemberWouldRefuseTooEndsThem) {
  session.add("k", {});
  act();
  const auto actions = lose(Status(Code::kUnauthenticated, "no token"));
  EXPECT_FALSE(actions.open_after.has_value());
  EXPECT_THAT(told_kinds(), ElementsAre(What::kEnded));
  EXPECT_TRUE(session.is_empty());
}

/// A history of revisions, cut into responses and fragments at random, with losses, pauses and members that lag.
TEST_F(Watches, NoEventIsLostOrToldTwiceWhateverHappens) {
  for (uint64_t seed = 1; seed <= 300; ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    Random random(seed);
    session = WatchSession();
    told.clear();
    creates.clear();
    std::vector<int64_t> history;
    for (int64_t revision = 2; revision < 60; ++revision)
      for (uint64_t n = random.below(4); n > 0; --n) history.push_back(revision);
    const auto id = session.add("k", {.start_revision = 2});
    act();
    size_t at = 0;  // of the member that serves the stream
    const auto serve_anew = [&] {
      at = static_cast<size_t>(std::lower_bound(history.begin(), history.end(), creates.back().start_revision()) - history.begin());
      receive(created(creates.back().watch_id(), 59));
      act();
    };
    serve_anew();
    for (int step = 0; step < 5000 && at < history.size(); ++step) {
      if (random.chance(1, 10)) {
        lose_and_reopen();
        serve_anew();
      } else if (random.chance(1, 15)) {
        session.pause(id);
        act();
        session.go_on(id);
        act();
        serve_anew();
      } else if (at > 0 && random.chance(1, 10) && history[at - 1] != history[at]) {
        receive(from(creates.back().watch_id(), history[at - 1]));
        act();
      } else {
        size_t end = at + 1 + random.below(4);
        end = std::min(end, history.size());
        const bool cut = end < history.size() && history[end - 1] == history[end];
        receive(events(creates.back().watch_id(), {history.begin() + static_cast<long>(at), history.begin() + static_cast<long>(end)}, cut));
        act();
        at = end;
      }
    }
    ASSERT_EQ(told_revisions(), history);
  }
}

}  // namespace
}  // namespace rallypoint::client
