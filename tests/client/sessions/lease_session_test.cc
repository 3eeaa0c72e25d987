// Keeping a lease alive, with the time in the test's hand.
#include "client/sessions/lease_session.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::client {
namespace {

constexpr Instant at(int64_t ms) { return {ms * 1000}; }

class Keeping : public testing::Test {
 protected:
  static std::string answer(int64_t ttl, int64_t id = 5) {
    etcdserverpb::LeaseKeepAliveResponse response;
    response.set_id(id);
    response.set_ttl(ttl);
    return response.SerializeAsString();
  }
  /// Ticks whenever the session wants it, with answers or without, until `end`.
  int run(int64_t end_ms) {
    int asked = 0;
    while (session.next_tick() && *session.next_tick() <= at(end_ms)) {
      now = *session.next_tick();
      session.tick(now);
      const auto actions = session.take_actions();
      opens += actions.open;
      told_lost += actions.told_lost;
      if (!actions.send) continue;
      ++asked;
      if (answers) session.on_message(answer(9), now);
    }
    return asked;
  }

  LeaseSession session{5, Duration::seconds(9), at(0)};
  Instant now;
  bool answers = true;
  int opens = 0, told_lost = 0;
};

TEST_F(Keeping, AsksAtOnceAndThenEveryThirdOfItsTime) {
  session.begin(at(0));
  auto actions = session.take_actions();
  EXPECT_TRUE(actions.open);
  ASSERT_TRUE(actions.send);
  etcdserverpb::LeaseKeepAliveRequest request;
  ASSERT_TRUE(request.ParseFromString(*actions.send));
  EXPECT_EQ(request.id(), 5);
  session.on_message(answer(9), at(100));
  EXPECT_EQ(session.lives_until(), at(9000)) << "counted from when it was asked, not from when it was answered";
  EXPECT_EQ(run(30'000), 10);
  EXPECT_EQ(opens, 0);
  EXPECT_FALSE(session.is_lost());
}

TEST_F(Keeping, IsLostWhenTheServerHasItNoMore) {
  session.begin(at(0));
  session.on_message(answer(0), at(10));
  EXPECT_TRUE(session.take_actions().told_lost);
  EXPECT_EQ(session.status().code(), Code::kNotFound);
  EXPECT_FALSE(session.next_tick());
}

TEST_F(Keeping, IsLostBeforeItsTimeIsOverWhenNobodyAnswers) {
  session.begin(at(0));
  session.on_message(answer(9), at(2500));  // asked at 0: the server may have counted from then
  (void)session.take_actions();
  answers = false;
  run(8999);
  EXPECT_FALSE(session.is_lost());
  run(9000);
  EXPECT_TRUE(session.is_lost());
  EXPECT_EQ(told_lost, 1);
  EXPECT_EQ(session.status().code(), Code::kDeadlineExceeded);
}

TEST_F(Keeping, AnotherStreamIsTriedAfterSilence) {
  session.begin(at(0));
  (void)session.take_actions();
  answers = false;
  run(8000);
  EXPECT_EQ(opens, 1);
}

TEST_F(Keeping, AMemberThatGoesSilentAfterARenewalIsLeftBeforeTheLeaseEnds) {
  session.begin(at(0));
  session.on_message(answer(9), at(10));
  (void)session.take_actions();
  answers = false;
  run(6000);
  EXPECT_EQ(opens, 1);
}

TEST_F(Keeping, ALostStreamIsOpenedAgainWithGrowingPauses) {
  session.begin(at(0));
  (void)session.take_actions();
  std::vector<int64_t> pauses;
  Instant time = at(100);
  for (int i = 0; i < 7; ++i) {
    session.on_end(Status::unavailable("gone"), time);
    pauses.push_back((*session.next_tick() - time).us / 1000);
    time = *session.next_tick();
    session.tick(time);
    EXPECT_TRUE(session.take_actions().open);
  }
  EXPECT_THAT(pauses, testing::ElementsAre(20, 40, 80, 160, 320, 500, 500));
  session.on_message(answer(9), time);
  EXPECT_EQ(session.lives_until(), time + Duration::seconds(9));
}

TEST_F(Keeping, ARefusalIsTheEnd) {
  session.begin(at(0));
  session.on_end(Status(Code::kPermissionDenied, "no"), at(5));
  EXPECT_EQ(session.status().code(), Code::kPermissionDenied);
}

TEST_F(Keeping, AnAnswerForAnotherLeaseRenewsNothing) {
  session.begin(at(0));
  session.on_message(answer(90, 6), at(10));
  EXPECT_EQ(session.lives_until(), at(9000));
}

}  // namespace
}  // namespace rallypoint::client
