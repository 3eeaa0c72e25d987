// Leases, locks and elections over real connections.
#include "client/lock.h"

#include <gmock/gmock.h>

#include "client/election.h"
#include "client/queue_place.h"
#include "tests/client/support/member.h"
#include "tests/client/support/timeless_member.h"

namespace rallypoint::client {
namespace {

class Leases : public TimelessClientTest {
 protected:
  static constexpr Duration kTtl = Duration::seconds(6);

  Status revoke(int64_t id) {
    pb::LeaseRevokeRequest request;
    request.set_id(id);
    return other.call(kLeaseRevoke, request).status();
  }
  /// Until so many stand in the queue of a lock or an election; whoever leads it is one of them.
  void wait_for_queue(const std::string& name, int64_t count) {
    while (other.range(name + "/", {.prefix = true, .count_only = true})->count() != count) std::this_thread::yield();
  }
  template <class Future>
  static bool is_waiting(const Future& future) {
    return future.wait_for(std::chrono::seconds(0)) == std::future_status::timeout;
  }
};

TEST_F(Leases, AKeptOneOutlivesItsTimeAndItsConnection) {
  auto granted = KeptLease::grant(client, kTtl);
  ASSERT_TRUE(granted.is_ok()) << granted.status();
  KeptLease& lease = **granted;
  ASSERT_TRUE(client.put("here", "", {.lease = lease.id()}).is_ok());
  pass(kTtl);
  member.break_connection(client);
  pass(Duration::seconds(12));
  EXPECT_FALSE(lease.is_lost()) << lease.status();
  EXPECT_TRUE(other.get("here")->has_value());
  granted.value().reset();
  EXPECT_FALSE(other.get("here")->has_value()) << "let go, its keys are gone at once";
}

TEST_F(Leases, OneThatNobodyKeepsExpires) {
  pb::LeaseGrantRequest request;
  request.set_ttl(kTtl.us / 1'000'000);
  const auto granted = client.call(kLeaseGrant, request);
  ASSERT_TRUE(granted.is_ok()) << granted.status();
  ASSERT_TRUE(client.put("here", "", {.lease = granted->id()}).is_ok());
  pass(Duration::seconds(12));
  EXPECT_FALSE(other.get("here")->has_value()) << "so it is the keeper that keeps the other ones";
}

TEST_F(Leases, OneThatIsRevokedIsToldLost) {
  auto lease = KeptLease::grant(client, kTtl);
  ASSERT_TRUE(lease.is_ok()) << lease.status();
  std::promise<Status> told;
  (*lease)->on_lost([&](Status why) { told.set_value(std::move(why)); });
  ASSERT_TRUE(revoke((*lease)->id()).is_ok());
  pass(kTtl);
  EXPECT_TRUE((*lease)->wait_lost(Duration::seconds(10)));
  EXPECT_EQ((*lease)->status().code(), Code::kNotFound);
  EXPECT_EQ(told.get_future().get().code(), Code::kNotFound);
}

TEST_F(Leases, WithoutAMemberItIsLostWhenItsTimeIsOver) {
  auto lease = KeptLease::grant(client, kTtl);
  ASSERT_TRUE(lease.is_ok()) << lease.status();
  member.shut(0);
  member.shut(1);
  time.pass(kTtl);
  EXPECT_TRUE((*lease)->is_lost());
  EXPECT_TRUE((*lease)->wait_lost(Duration::seconds(10)));
  EXPECT_EQ((*lease)->status().code(), Code::kDeadlineExceeded);
}

class Locks : public Leases {};

TEST_F(Locks, OneHolderAtATimeAndFencesGrow) {
  auto first = HeldLock::take(client, "door", kTtl);
  ASSERT_TRUE(first.is_ok()) << first.status();
  EXPECT_TRUE((*first)->is_held());
  auto impatient = std::async(std::launch::async, [&] { return HeldLock::take(other, "door", kTtl, Duration::seconds(1)).status(); });
  wait_for_queue("door", 2);
  time.pass(Duration::seconds(1));
  EXPECT_EQ(impatient.get().code(), Code::kDeadlineExceeded);
  auto waits = std::async(std::launch::async, [&] { return HeldLock::take(other, "door", kTtl); });
  wait_for_queue("door", 2);
  EXPECT_TRUE(is_waiting(waits));
  const int64_t fence = (*first)->fence();
  const auto ours = (*first)->is_ours();
  EXPECT_TRUE(client.txn(Txn().when(ours).then(put("guarded", "first")))->succeeded());
  first.value().reset();
  auto second = waits.get();
  ASSERT_TRUE(second.is_ok()) << second.status();
  EXPECT_GT((*second)->fence(), fence);
  EXPECT_FALSE(client.txn(Txn().when(ours).then(put("guarded", "late")))->succeeded()) << "who has lost it writes nothing";
  EXPECT_TRUE(client.txn(Txn().when((*second)->is_ours()).then(put("guarded", "second")))->succeeded());
}

TEST_F(Locks, OneIsLostWithItsLease) {
  auto lock = HeldLock::take(client, "door", kTtl);
  ASSERT_TRUE(lock.is_ok()) << lock.status();
  ASSERT_TRUE(revoke((*lock)->lease().id()).is_ok());
  pass(kTtl);
  EXPECT_TRUE((*lock)->lease().wait_lost(Duration::seconds(10)));
  EXPECT_FALSE((*lock)->is_held());
}

TEST_F(Locks, AWaitSurvivesItsConnection) {
  auto first = HeldLock::take(other, "door", kTtl);
  ASSERT_TRUE(first.is_ok()) << first.status();
  auto waits = std::async(std::launch::async, [&] { return HeldLock::take(client, "door", kTtl); });
  wait_for_queue("door", 2);
  member.break_connection(client);
  pass(Duration::seconds(1));
  EXPECT_TRUE(is_waiting(waits));
  first.value().reset();
  auto second = waits.get();
  ASSERT_TRUE(second.is_ok()) << second.status();
  EXPECT_EQ(other.range("door/", {.prefix = true, .count_only = true})->count(), 1);
}

TEST_F(Locks, WhoGivesUpHoldsNobodyUp) {
  auto lease = KeptLease::grant(client, kTtl);
  auto first = HeldLock::take(other, "door", kTtl);
  ASSERT_TRUE(first.is_ok()) << first.status();
  auto gives_up = std::async(std::launch::async, [&] { return HeldLock::take(**lease, "door", Duration::seconds(1)).status(); });
  wait_for_queue("door", 2);
  time.pass(Duration::seconds(1));
  EXPECT_EQ(gives_up.get().code(), Code::kDeadlineExceeded);
  first.value().reset();
  const auto third = HeldLock::take(other, "door", kTtl, Duration::seconds(5));
  EXPECT_TRUE(third.is_ok()) << third.status();
}

/// What is sent, to a node that is the test.
class LockRequests : public LoopTest {
 protected:
  template <class T>
  T next() {
    for (;;) {
      auto request = member.backend.next();
      if (!request) return ADD_FAILURE() << "nothing came", T();
      if (T* found = std::get_if<T>(&*request)) return std::move(*found);
    }
  }
  /// Expects the transaction, and answers it.
  void expect_txn(const Txn& txn) {
    const auto write = next<server::V3Write>();
    pb::TxnRequest request;
    EXPECT_TRUE(request.ParseFromString(write.message.to_string()));
    EXPECT_EQ(request.DebugString(), txn.request().DebugString());
    answer(write.call, pb::TxnResponse());
  }
  /// Lease 5 takes the lock `door`, for which nobody waits, in revision 7.
  void hand_out() {
    pb::TxnResponse response;
    response.mutable_header()->set_revision(7);
    response.set_succeeded(true);
    response.add_responses()->mutable_response_put();
    *response.add_responses()->mutable_response_range() = key();
    answer(next<server::V3Write>().call, response);
  }
  static pb::RangeResponse key() {
    pb::RangeResponse response;
    mvccpb::KeyValue& pair = *response.add_kvs();
    pair.set_key("door/5");
    pair.set_create_revision(7);
    pair.set_mod_revision(8);
    return response;
  }
  void SetUp() override {
    auto granted = std::async(std::launch::async, [&] { return KeptLease::grant(client, Duration::seconds(60)); });
    pb::LeaseGrantResponse response;
    response.set_id(5);
    response.set_ttl(60);
    answer(next<server::V3Write>().call, response);
    lease = std::move(granted.get().value());
  }
  void TearDown() override {
    auto gone = std::async(std::launch::async, [&] { lease.reset(); });
    answer(next<server::V3Write>().call, pb::LeaseRevokeResponse());
  }

  Member member;
  Client client{ChannelOptions{.endpoints = {member.endpoint()}}, time};
  std::unique_ptr<KeptLease> lease;
};

/// A member that was frozen may carry it out when the lease has the lock again, under the same key.
TEST_F(LockRequests, ALockIsLetGoOnlyIfItIsStillTheSame) {
  auto taken = std::async(std::launch::async, [&] { return HeldLock::take(*lease, "door"); });
  hand_out();
  answer(next<server::V3Read>().call, key());
  auto lock = taken.get();
  ASSERT_TRUE(lock.is_ok()) << lock.status();
  auto released = std::async(std::launch::async, [&] { lock.value().reset(); });
  expect_txn(Txn().when(create_revision("door/5") == 7).then(del("door/5")));
}

TEST_F(LockRequests, WhoCannotReadItsTokenLeavesTheQueue) {
  auto taken = std::async(std::launch::async, [&] { return HeldLock::take(*lease, "door").status(); });
  hand_out();
  answer(next<server::V3Read>().call, Status::internal("no"));
  answer(next<server::V3Read>().call, key());
  expect_txn(Txn().when(mod_revision("door/5") == 8).then(del("door/5")));
  EXPECT_EQ(taken.get(), Status::internal("no"));
}

TEST_F(LockRequests, AKeyThatIsLostAsTheLockIsGrantedGivesNoLock) {
  auto taken = std::async(std::launch::async, [&] { return HeldLock::take(*lease, "door").status(); });
  hand_out();
  answer(next<server::V3Read>().call, pb::RangeResponse());
  answer(next<server::V3Read>().call, pb::RangeResponse());
  EXPECT_EQ(taken.get().code(), Code::kAborted);
}

TEST_F(Locks, ALeaseThatIsLostInTheQueueWinsNeitherALockNorAnElection) {
  for (const auto value : {std::optional<std::string_view>(), std::optional<std::string_view>("me")}) {
    auto lease = KeptLease::grant(client, kTtl);
    ASSERT_TRUE(lease.is_ok()) << lease.status();
    const auto place = wait_until_first(**lease, "door", value, [&](const auto& method, const auto& request, bool is_wait) {
      auto response = client.call(method, request);
      if (value || !is_wait) (void)(*lease)->revoke();  // The last response is already on its way.
      return response;
    });
    EXPECT_EQ(place.status().code(), Code::kAborted);
  }
}

TEST_F(LockRequests, WhatMustNotBeDoneLateOnceMoreCarriesAKey) {
  const auto expect_key = [&](const auto& method, const auto& request) {
    client.async_call(method, request, [](const auto&) {});
    const auto write = next<server::V3Write>();
    EXPECT_GT(write.idempotency_key.size(), 33U) << method.path;
    answer(write.call, pb::TxnResponse());
  };
  v3lockpb::UnlockRequest unlock;
  unlock.set_key("door/5");
  expect_key(kUnlock, unlock);
  v3electionpb::ProclaimRequest proclaim;
  proclaim.mutable_leader()->set_key("boss/5");
  expect_key(kProclaim, proclaim);
  v3electionpb::ResignRequest resign;
  resign.mutable_leader()->set_key("boss/5");
  expect_key(kResign, resign);
}

class Elections : public Leases {};

TEST_F(Elections, TheNextLeadsWhenOneResigns) {
  auto one = KeptLease::grant(client, kTtl);
  auto two = KeptLease::grant(other, kTtl);
  ASSERT_TRUE(one.is_ok() && two.is_ok());
  EXPECT_FALSE(leader_of(client, "boss")->has_value());
  auto first = Leadership::campaign(**one, "boss", "one");
  ASSERT_TRUE(first.is_ok()) << first.status();
  EXPECT_EQ(leader_of(other, "boss").value()->value(), "one");
  auto waits = std::async(std::launch::async, [&] { return Leadership::campaign(**two, "boss", "two"); });
  wait_for_queue("boss", 2);
  EXPECT_TRUE(is_waiting(waits));
  EXPECT_TRUE((*first)->proclaim("one again").is_ok());
  const auto said = leader_of(other, "boss");
  EXPECT_EQ(said.value()->value(), "one again");
  EXPECT_EQ(said.value()->create_revision(), (*first)->fence());
  ASSERT_TRUE((*first)->resign().is_ok());
  EXPECT_FALSE((*first)->is_held());
  auto second = waits.get();
  ASSERT_TRUE(second.is_ok()) << second.status();
  EXPECT_GT((*second)->fence(), (*first)->fence());
  EXPECT_EQ((*first)->proclaim("too late").code(), Code::kFailedPrecondition);
  EXPECT_FALSE(client.txn(Txn().when((*first)->is_ours()).then(put("plan", "old")))->succeeded());
}

TEST_F(Elections, AnObserverHearsEveryLeaderThoughItsConnectionBreaks) {
  std::mutex mutex;
  std::condition_variable changed;
  std::vector<std::string> heard;
  std::unique_ptr<Observer> observer;
  Client watcher(member.channel_options(), time);
  watcher.run([&] {
    observer = std::make_unique<Observer>(watcher.channel(), "boss", [&](const v3electionpb::LeaderResponse& leader) {
      std::lock_guard lock(mutex);
      heard.push_back(leader.kv().value());
      changed.notify_all();
    });
  });
  const auto hears = [&](const std::string& value) {
    std::unique_lock lock(mutex);
    return changed.wait_for(lock, std::chrono::seconds(10), [&] { return !heard.empty() && heard.back() == value; });
  };
  auto one = KeptLease::grant(client, kTtl);
  auto two = KeptLease::grant(other, kTtl);
  auto first = Leadership::campaign(**one, "boss", "one");
  ASSERT_TRUE(first.is_ok()) << first.status();
  EXPECT_TRUE(hears("one"));
  auto waits = std::async(std::launch::async, [&] { return Leadership::campaign(**two, "boss", "two"); });
  wait_for_queue("boss", 2);
  // Its last word is younger than the whole candidacy of the next one.
  ASSERT_TRUE((*first)->proclaim("one's last").is_ok());
  EXPECT_TRUE(hears("one's last"));
  member.break_connection(watcher);
  ASSERT_TRUE((*first)->resign().is_ok());
  auto second = waits.get();
  ASSERT_TRUE(second.is_ok()) << second.status();
  EXPECT_TRUE(hears("two"));
  EXPECT_THAT(heard, testing::ElementsAre("one", "one's last", "two"));
  watcher.run([&] { observer.reset(); });
}

}  // namespace
}  // namespace rallypoint::client
