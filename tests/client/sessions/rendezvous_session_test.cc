// What an agent does, in virtual time: what it sends after what it is told, and when it must stop because nobody tells it
// anything.
#include "client/sessions/rendezvous_session.h"

#include <gtest/gtest.h>

#include <functional>

#include "raft/base/reason.h"

namespace rallypoint::client {
namespace {

using News = RendezvousSession::News;
using State = RendezvousSession::State;

class Session : public ::testing::Test {
 protected:
  static RendezvousSession::Settings settings() {
    RendezvousSession::Settings settings;
    settings.run = "job";
    settings.node.set_name("n1");
    settings.node.set_incarnation(7);
    settings.node.set_local_world_size(8);
    return settings;
  }
  static std::string round(uint64_t number, uint64_t serial) {
    v1::JoinResponse response;
    response.mutable_round()->set_number(number);
    response.mutable_round()->set_attempt(100 + number);
    response.mutable_seat()->set_group_rank(3);
    response.set_serial(serial);
    response.set_heartbeat_ms(10'000);
    response.set_reconnect_ms(3'000);
    return response.SerializeAsString();
  }
  static std::string news(uint64_t serial, const std::function<void(v1::WatchResponse&)>& change = [](auto&) {}) {
    v1::WatchResponse response;
    response.set_serial(serial);
    change(response);
    return response.SerializeAsString();
  }
  static v1::WatchRequest watch_in(const RendezvousSession::Send& send) {
    EXPECT_EQ(send.method, "/rallypoint.v1.Rendezvous/Watch");
    v1::WatchRequest request;
    EXPECT_TRUE(request.ParseFromString(send.request));
    return request;
  }
  /// Time passes, with the ticks that belong to it.
  void pass(Duration time) {
    for (const Instant end = now + time; now < end;) {
      now = std::min(end, now + RendezvousSession::kTick);
      session.tick(now);
    }
  }
  /// What it does next must be these calls; they are returned.
  std::vector<RendezvousSession::Send> sends(size_t count) {
    auto actions = session.take_actions();
    EXPECT_EQ(actions.sends.size(), count);
    told.insert(told.end(), actions.news.begin(), actions.news.end());
    cancelled.insert(cancelled.end(), actions.cancels.begin(), actions.cancels.end());
    actions.sends.resize(count);
    return actions.sends;
  }
  News last_news() {
    sends(0);
    EXPECT_FALSE(told.empty());
    return told.empty() ? News{} : told.back();
  }
  /// A member of round 5; its watch is out.
  RendezvousSession::Send become_member() {
    session.join(now);
    const auto join = sends(1);
    session.answered(join[0].id, Status::ok(), round(5, 11), now);
    auto watch = sends(1);
    EXPECT_EQ(told.size(), 1u);
    told.clear();
    return watch[0];
  }
  void fail(uint64_t id, Status status = Status::unavailable("the connection broke")) { session.answered(id, status, {}, now); }

  Instant now{1'000'000'000};
  RendezvousSession session{settings()};
  std::vector<News> told;
  std::vector<uint64_t> cancelled;
};

TEST_F(Session, AJoinMayBeSentAgainByTheChannelAndLastsAsLongAsTheRunSays) {
  session.join(now);
  const auto join = sends(1);
  EXPECT_EQ(join[0].method, "/rallypoint.v1.Rendezvous/Join");
  EXPECT_TRUE(join[0].resend);
  EXPECT_EQ(join[0].timeout.us, 0);
  v1::JoinRequest request;
  ASSERT_TRUE(request.ParseFromString(join[0].request));
  EXPECT_EQ(request.run(), "job");
  EXPECT_EQ(request.node().incarnation(), 7u);
  EXPECT_EQ(request.after_round(), 0u);
  pass(Duration::seconds(3600));
  EXPECT_EQ(session.state(), State::kJoining) << "who waits for others has no workers to stop";
  EXPECT_TRUE(session.take_actions().empty());
}

TEST_F(Session, AMemberWatchesItsRoundFromTheNewsThatItKnows) {
  const auto watch = become_member();
  EXPECT_TRUE(session.is_member());
  EXPECT_FALSE(watch.resend) << "the session must hear that it was lost";
  const auto request = watch_in(watch);
  EXPECT_EQ(request.round(), 5u);
  EXPECT_EQ(request.seen(), 11u);
  EXPECT_EQ(request.node(), "n1");
  EXPECT_EQ(request.incarnation(), 7u);
  pass(Duration::seconds(3600));
  EXPECT_TRUE(session.is_member()) << "a held watch is its life";
  EXPECT_TRUE(session.take_actions().empty());
}

TEST_F(Session, NewcomersAreToldAndTheWatchGoesOn) {
  const auto watch = become_member();
  session.answered(watch.id, Status::ok(), news(12, [](auto& response) { response.set_newcomers(2), response.set_deferred(true); }), now);
  const auto next = sends(1);
  EXPECT_EQ(watch_in(next[0]).seen(), 12u);
  ASSERT_EQ(told.size(), 1u);
  EXPECT_EQ(told[0].what, News::What::kNewcomers);
  EXPECT_EQ(told[0].count, 2u);
  EXPECT_TRUE(told[0].deferred);
}

TEST_F(Session, ThatNobodyWaitsAnyMoreIsToldIfSomebodyDid) {
  auto watch = become_member();
  const auto hear = [&](uint64_t serial, uint32_t newcomers) {
    session.answered(watch.id, Status::ok(), news(serial, [&](auto& response) { response.set_newcomers(newcomers); }), now);
    watch = sends(1)[0];
  };
  hear(12, 0);
  EXPECT_TRUE(told.empty());
  hear(13, 2);
  hear(14, 0);
  hear(15, 0);
  ASSERT_EQ(told.size(), 2u);
  EXPECT_EQ(told[1].what, News::What::kNewcomers);
  EXPECT_EQ(told[1].count, 0u);
}

TEST_F(Session, ABrokenRoundEndsItsPartUntilItJoinsAgainAfterThatRound) {
  const auto watch = become_member();
  session.answered(watch.id, Status::ok(), news(12, [](auto& response) { response.set_broken(true), response.set_cause("n2 was lost"), response.set_culprit("n2"); }), now);
  const News news = last_news();
  EXPECT_EQ(news.what, News::What::kBroken);
  EXPECT_EQ(news.text, "n2 was lost");
  EXPECT_EQ(news.culprit, "n2");
  EXPECT_EQ(session.state(), State::kIdle);
  session.join(now);
  v1::JoinRequest request;
  ASSERT_TRUE(request.ParseFromString(sends(1)[0].request));
  EXPECT_EQ(request.after_round(), 5u);
}

TEST_F(Session, WhoStopsItsWorkersGoesOnToSayThatItLives) {
  const auto watch = become_member();
  session.answered(watch.id, Status::ok(), news(12, [](auto& response) { response.set_broken(true); }), now);
  sends(0);
  told.clear();
  EXPECT_EQ(session.next_tick(now), now);
  session.tick(now);
  const auto sign = sends(1);
  EXPECT_EQ(watch_in(sign[0]).seen(), 12u) << "what it knows already: the call is held";
  EXPECT_EQ(watch_in(sign[0]).incarnation(), 7u);
  fail(sign[0].id);
  pass(Duration::seconds(1));
  const auto again = sends(1);
  session.answered(again[0].id, Status::ok(), news(13, [](auto& response) { response.set_broken(true); }), now);
  EXPECT_EQ(watch_in(sends(1)[0]).seen(), 13u);
  pass(Duration::seconds(100));
  EXPECT_TRUE(told.empty()) << "there is nothing more to stop";
  session.join(now);
  sends(1);
  EXPECT_EQ(cancelled.size(), 1u);
}

TEST_F(Session, ALostWatchIsMadeAgainAtOnceAndAQuestionBehindItShowsThatItIsHeld) {
  const auto watch = become_member();
  pass(Duration::seconds(60));
  fail(watch.id);
  const auto again = sends(2);
  EXPECT_EQ(watch_in(again[0]).node(), "n1");
  EXPECT_EQ(watch_in(again[1]).node(), "") << "somebody who only looks on is answered at once";
  EXPECT_TRUE(session.unheld_since());
  pass(Duration::millis(1500));
  session.answered(again[1].id, Status::ok(), news(11), now);
  EXPECT_FALSE(session.unheld_since());
  pass(Duration::seconds(3600));
  EXPECT_TRUE(session.is_member());
  EXPECT_TRUE(told.empty());
}

TEST_F(Session, AWatchThatIsLostAtOnceIsNoReasonToStop) {
  const auto watch = become_member();
  fail(watch.id);
  sends(2);
  EXPECT_EQ(session.unheld_since(), now);
  pass(Duration::millis(2000));
  EXPECT_TRUE(session.is_member());
}

TEST_F(Session, WhoeverNobodyAnswersIsFencedBeforeTheServerGivesItUp) {
  const auto watch = become_member();
  pass(Duration::seconds(60));
  const Instant broke = now;
  fail(watch.id);
  sends(2);
  while (session.is_member()) pass(Duration::millis(50));
  const News news = last_news();
  EXPECT_EQ(news.what, News::What::kLost);
  EXPECT_FALSE(news.by_server);
  EXPECT_LE(now - broke, Duration::millis(2'600));
  EXPECT_GE(now - broke, Duration::millis(2'000)) << "not sooner than it must be";
  EXPECT_GE(cancelled.size(), 2u);
}

TEST_F(Session, ATryThatFailsIsRepeatedWithGrowingPauses) {
  auto watch = become_member();
  pass(Duration::seconds(60));
  fail(watch.id);
  size_t tries = 0;
  for (auto out = sends(2);; ++tries) {
    fail(out[0].id);
    fail(out[1].id);
    auto actions = session.take_actions();
    for (int waited = 0; actions.sends.empty() && session.is_member() && waited < 1000; ++waited) {
      now = *session.next_tick(now);
      session.tick(now);
      actions = session.take_actions();
      told.insert(told.end(), actions.news.begin(), actions.news.end());
    }
    if (!session.is_member()) break;
    ASSERT_EQ(actions.sends.size(), 2u);
    out = actions.sends;
  }
  EXPECT_GE(tries, 5u);
  EXPECT_LE(tries, 12u);
  EXPECT_EQ(told.back().what, News::What::kLost);
}

TEST_F(Session, AnAnswerOfTheClusterIsALifeSign) {
  auto watch = become_member();
  pass(Duration::seconds(60));
  for (uint64_t serial = 12; serial < 20; ++serial) {
    fail(watch.id);
    const auto again = sends(2);
    pass(Duration::millis(2000));
    session.answered(again[0].id, Status::ok(), news(serial), now);
    watch = sends(1)[0];
    EXPECT_FALSE(session.unheld_since());
  }
  EXPECT_TRUE(session.is_member());
}

TEST_F(Session, AFrozenProcessKnowsThatItWasAway) {
  become_member();
  pass(Duration::seconds(60));
  now = now + Duration::seconds(30);
  session.tick(now);
  EXPECT_EQ(last_news().what, News::What::kLost);
  EXPECT_NE(last_news().text.find("stood still for 30 s"), std::string::npos);
}

TEST_F(Session, ASeatThatArrivedWhileTheProcessWasStoppedIsAskedForAgain) {
  session.join(now);
  const auto join = sends(1)[0];
  now = now + Duration::seconds(30);
  session.answered(join.id, Status::ok(), round(5, 11), now);
  const auto again = sends(1)[0];
  EXPECT_EQ(again.request, join.request);
  EXPECT_FALSE(session.is_member());
  session.answered(again.id, Status::ok(), round(5, 11), now);
  EXPECT_TRUE(session.is_member());
}

TEST_F(Session, AShortFreezeCountsAgainstWhatWasLostMeanwhile) {
  const auto watch = become_member();
  pass(Duration::seconds(60));
  now = now + Duration::seconds(2);  // the connection may have broken at its beginning
  session.tick(now);
  EXPECT_TRUE(session.is_member());
  fail(watch.id);
  sends(2);
  pass(Duration::millis(400));
  EXPECT_TRUE(session.is_member());
  pass(Duration::millis(250));
  EXPECT_FALSE(session.is_member());
}

TEST_F(Session, ASilentWatchIsCancelledOnlyWhenANewOneIsConfirmed) {
  const auto watch = become_member();
  watch.contact->is_tracked = watch.contact->was_sent = watch.contact->was_silent = true;
  pass(RendezvousSession::kTick);
  const auto again = sends(2);
  EXPECT_TRUE(cancelled.empty());
  session.answered(again[1].id, Status::ok(), news(11), now);
  sends(0);
  EXPECT_EQ(cancelled, std::vector<uint64_t>{watch.id});
}

TEST_F(Session, ASuspendedAgentResumesOnlyIfAReadAfterAWriteShowsItsRound) {
  for (const bool is_over : {false, true}) {
    auto resumable = settings();
    resumable.resumable = true;
    session = RendezvousSession(resumable);
    told.clear();
    fail(become_member().id);
    const auto again = sends(2);
    pass(Duration::seconds(3));
    session.answered(again[1].id, Status::ok(), news(11), now);
    const auto write = sends(1)[0];
    EXPECT_EQ(write.method, "/rallypoint.v1.Rendezvous/Fail");
    fail(write.id, Status::failed_precondition("round 0 is over"));
    const auto read = sends(1)[0];
    EXPECT_EQ(last_news().what, News::What::kSuspended);
    session.answered(read.id, Status::ok(), news(11, [&](auto& response) { response.set_broken(is_over); }), now);
    EXPECT_EQ(last_news().what, is_over ? News::What::kBroken : News::What::kResumed);
  }
}

TEST_F(Session, TheServersWordIsFinal) {
  const auto watch = become_member();
  session.answered(watch.id, Status::ok(), news(12, [](auto& response) { response.set_broken(true), response.set_lost(true), response.set_cause("not heard for 10 s"); }), now);
  const News lost = last_news();
  EXPECT_EQ(lost.what, News::What::kLost);
  EXPECT_TRUE(lost.by_server);
  session.join(now);
  const auto join = sends(1);
  session.answered(join[0].id, Status::ok(), round(6, 20), now);
  const auto second = sends(1);
  session.answered(second[0].id, Status(Code::kPermissionDenied, "permission denied"), {}, now);
  EXPECT_EQ(last_news().what, News::What::kLost);
  EXPECT_TRUE(last_news().by_server);
}

TEST_F(Session, AnAgentThatKeptItsContactDeclinesAnInterruptedRoundAtOnce) {
  session.answered(become_member().id, Status::ok(), news(12, [](auto& response) { response.set_broken(true), response.set_interrupted(true); }), now);
  v1::ResumeRequest request;
  ASSERT_TRUE(request.ParseFromString(sends(1)[0].request));
  EXPECT_TRUE(request.declines());
  EXPECT_EQ(last_news().what, News::What::kBroken);
}

TEST_F(Session, AnAgentStopsWaitingForAnInterruptedRoundIfAProxyRefusesResume) {
  auto resumable = settings();
  resumable.resumable = true;
  session = RendezvousSession(resumable);
  fail(become_member().id);
  pass(Duration::seconds(6));
  const std::string interrupted = news(12, [](auto& response) { response.set_broken(true), response.set_interrupted(true); });
  int refusals = 0;
  for (const Instant end = now + liveness::kReturnSpread + Duration::seconds(1); now < end; pass(RendezvousSession::kTick)) {
    for (const auto& send : session.take_actions().sends) {
      const bool is_resume = send.method.ends_with("/Resume");
      refusals += is_resume ? 1 : 0;
      if (is_resume) fail(send.id);
      else if (watch_in(send).node().empty()) session.answered(send.id, Status::ok(), interrupted, now);
    }
  }
  EXPECT_GT(refusals, 2);
  EXPECT_FALSE(session.is_member());
}

/// The cluster's answer to Describe is `described_`, and it knows no other call's round.
class SessionWithoutItsRound : public Session {
 protected:
  /// Returns the time until the agent joins, and sets `join_`.
  Duration search(size_t denying, size_t listed) {
    fail(become_member().id, Status::not_found("no run"));
    const Instant began = now;
    for (size_t moves = 0; now - began < Duration::seconds(100); pass(RendezvousSession::kTick)) {
      const auto actions = session.take_actions();
      moves += actions.leaves_member ? 1 : 0;
      session.set_source({std::to_string(moves % denying), listed});
      for (const News& one : actions.news) {
        told.push_back(one);
        if (one.what == News::What::kLost) session.join(now);
      }
      for (const auto& send : actions.sends) {
        if (send.method.ends_with("/Join") && join_.ParseFromString(send.request)) return now - began;
        const bool is_known = send.method.ends_with("/Describe") && described_.has_run();
        session.answered(send.id, is_known ? Status::ok() : Status::not_found("no run"), described_.SerializeAsString(), now);
      }
    }
    return now - began;
  }
  void SetUp() override { session.set_source({"0", 3}); }

  v1::RunResponse described_;
  v1::JoinRequest join_;
};

TEST_F(SessionWithoutItsRound, JoinsAnewAfterTheSilenceLimit) {
  EXPECT_NEAR(search(2, 3).us, 13e6, 1e6);
  EXPECT_EQ(join_.after_round(), 0u);
  EXPECT_EQ(told.size(), 1u) << "it has not asked for notes";
}

TEST_F(SessionWithoutItsRound, WaitsLongerIfMostEndpointsDoNotAnswer) { EXPECT_NEAR(search(1, 3).us, 49e6, 1e6); }

TEST_F(SessionWithoutItsRound, RejoinsAtAMemberThatKnowsTheRound) {
  described_.mutable_run()->set_state(v1::FORMING);
  described_.mutable_newest()->set_number(5);
  EXPECT_LT(search(1, 3), Duration::seconds(5));
  EXPECT_EQ(join_.after_round(), 5u);
}

TEST_F(SessionWithoutItsRound, DoesNotTakeItsSeatOfAnOlderRound) {
  described_.mutable_run()->set_state(v1::RUNNING);
  *described_.add_members()->mutable_node() = settings().node;
  described_.mutable_members(0)->set_last_round(2);
  search(3, 3);
  EXPECT_EQ(join_.after_round(), 2u);
}

TEST_F(SessionWithoutItsRound, DoesNotTakeTheEndOfAnEarlierLaunchForItsOwn) {
  described_.mutable_run()->set_state(v1::CLOSED);
  search(3, 3);
  EXPECT_EQ(told.back().what, News::What::kRefused);
  EXPECT_NE(told.back().status.reason(), Reason::kRunClosed);
}

TEST_F(Session, AClosedRunIsToldAsThat) {
  const auto watch = become_member();
  session.answered(watch.id, Status::ok(), news(12, [](auto& response) { response.set_broken(true), response.set_closed(true), response.set_cause("done"); }), now);
  EXPECT_EQ(last_news().what, News::What::kClosed);
}

TEST_F(Session, ARefusedJoinSaysWhy) {
  session.join(now);
  const auto join = sends(1);
  session.answered(join[0].id, Status::failed_precondition("run \"job\" was closed"), {}, now);
  EXPECT_EQ(last_news().what, News::What::kRefused);
  EXPECT_EQ(last_news().status.code(), Code::kFailedPrecondition);
  EXPECT_EQ(session.state(), State::kIdle);
}

TEST_F(Session, WhatComesAfterItStoppedIsNothing) {
  const auto watch = become_member();
  session.stop(now);
  sends(0);
  EXPECT_EQ(cancelled, std::vector<uint64_t>{watch.id});
  session.answered(watch.id, Status::ok(), news(12, [](auto& response) { response.set_broken(true); }), now);
  EXPECT_TRUE(session.take_actions().empty());
  EXPECT_FALSE(session.next_tick(now));
}

TEST_F(Session, WhoIsToldToGoOnIsNotFenced) {
  auto unfenced = settings();
  unfenced.fenced = false;
  RendezvousSession going_on(unfenced);
  going_on.join(now);
  going_on.answered(going_on.take_actions().sends[0].id, Status::ok(), round(5, 11), now);
  const uint64_t watch = going_on.take_actions().sends[0].id;
  going_on.answered(watch, Status::unavailable("the connection broke"), {}, now);
  const auto again = going_on.take_actions();
  ASSERT_EQ(again.sends.size(), 2u);
  for (int i = 0; i < 1000; ++i) going_on.tick(now = now + RendezvousSession::kTick);
  EXPECT_TRUE(going_on.is_member());
  going_on.answered(again.sends[0].id, Status::ok(), news(12, [](auto& response) { response.set_lost(true), response.set_broken(true); }), now);
  const auto actions = going_on.take_actions();
  ASSERT_EQ(actions.news.size(), 1u);
  EXPECT_EQ(actions.news[0].what, News::What::kLost);
}

}  // namespace
}  // namespace rallypoint::client
