// The blocking API in awkward places: inside callbacks, without a member, and with a lost lease.
#include <gmock/gmock.h>

#include "client/election.h"
#include "client/lock.h"
#include "client/watch.h"
#include "tests/client/support/timeless_member.h"

namespace rallypoint::client {
namespace {

class Waiting : public TimelessClientTest {
 protected:
  static constexpr Duration kTtl = Duration::seconds(6);

  void set_reachable(bool is_reachable) {
    for (const size_t door : {0, 1}) is_reachable ? member.open(door) : member.shut(door);
  }
  /// The client gives its leases up, but the member's clock stands still and it keeps them.
  void lose_leases() {
    set_reachable(false);
    time.pass(kTtl);
    set_reachable(true);
  }
  /// Moves the clients' time in small steps, so that pauses and deadlines end.
  template <class T>
  T await(std::future<T> future) {
    while (future.wait_for(std::chrono::milliseconds(20)) != std::future_status::ready)
      time.pass(Duration::millis(100));
    return future.get();
  }
};

TEST_F(Waiting, OnLostMayUseTheClientAndDestroyItsLease) {
  auto lease = KeptLease::grant(client, kTtl).value();
  pb::LeaseRevokeRequest request;
  request.set_id(lease->id());
  std::promise<Status> written;
  ASSERT_TRUE(other.call(kLeaseRevoke, request).is_ok());
  pass(kTtl);
  std::mutex registering;
  std::unique_lock lock(registering);
  lease->on_lost([&](const Status&) {
    const std::lock_guard registered(registering);
    lease.reset();
    written.set_value(client.put("lost", "yes").status());
  });
  lock.unlock();
  EXPECT_EQ(written.get_future().get(), Status::ok());
  const std::lock_guard callback_ended(registering);
}

TEST_F(Waiting, AnIoHandlerGetsAnErrorFromABlockingCallAndMayDropALock) {
  auto lock = HeldLock::take(client, "door", kTtl).value();
  std::promise<Status> written;
  client.async_call(kRange, range_request("k"), [&](const Result<pb::RangeResponse>&) {
    lock.reset();
    written.set_value(client.put("k", "v").status());
  });
  EXPECT_EQ(written.get_future().get().code(), Code::kFailedPrecondition);
  EXPECT_TRUE(HeldLock::take(other, "door", kTtl).is_ok());
}

TEST_F(Waiting, TheTimeoutOfALockHoldsWithoutAMember) {
  set_reachable(false);
  const Instant start = time.now();
  const auto take = [&] { return HeldLock::take(client, "door", kTtl, Duration::seconds(1)).status(); };
  EXPECT_FALSE(await(std::async(std::launch::async, take)).is_ok());
  EXPECT_LT(time.now() - start, ChannelOptions().call_timeout);
}

TEST_F(Waiting, ALostLeaseWinsNeitherAnElectionNorALock) {
  auto lease = KeptLease::grant(client, kTtl).value();
  lose_leases();
  const auto campaign = [&] { return Leadership::campaign(*lease, "office", "me").status(); };
  EXPECT_FALSE(await(std::async(std::launch::async, campaign)).is_ok());
  EXPECT_FALSE(HeldLock::take(*lease, "door").is_ok());
}

TEST_F(Waiting, AWatchOfAnEmptyRangeIsAnInvalidArgument) {
  WatchQueue watch(client, "b", {.range_end = "a"});
  EXPECT_EQ(watch.next(Duration::seconds(10)).value().status.code(), Code::kInvalidArgument);
}

TEST_F(Waiting, TheRevisionOfAWatchCoversOnlyWhatWasReturned) {
  const int64_t first = client.put("k", "1")->header().revision();
  WatchQueue watch(client, "k", {.start_revision = first});
  EXPECT_EQ(watch.next(Duration::seconds(10)).value().what, WatchNews::What::kStarted);
  EXPECT_EQ(watch.revision(), first - 1);
  EXPECT_EQ(watch.next(Duration::seconds(10)).value().events.size(), 1u);
  ASSERT_TRUE(client.put("k", "2").is_ok());
  EXPECT_EQ(watch.revision(), first);
}

TEST_F(Waiting, ReleaseReportsALockThatWasLost) {
  EXPECT_EQ(HeldLock::take(client, "door", kTtl).value()->release(), Status::ok());
  const auto lock = HeldLock::take(client, "door", kTtl).value();
  EXPECT_EQ(lock->fence(), other.get(lock->key()).value()->create_revision());
  EXPECT_EQ(other.del("", {.prefix = true})->deleted(), 1);
  EXPECT_EQ(lock->release().code(), Code::kAborted);
}

}  // namespace
}  // namespace rallypoint::client
