// The blocking, thread-safe front against a whole member.
#include "client/client.h"

#include <gmock/gmock.h>

#include <boost/asio/co_spawn.hpp>
#include <boost/asio/detached.hpp>
#include <boost/asio/thread_pool.hpp>
#include <boost/asio/use_awaitable.hpp>
#include <boost/asio/use_future.hpp>
#include <latch>

#include "tests/client/support/member.h"
#include "tests/client/support/whole_member.h"

namespace rallypoint::client {
namespace {

using testing::ElementsAre;

class Clients : public WholeClientTest {};

TEST_F(Clients, KeysArePutReadAndDeleted) {
  const auto first = client.put("k", "v");
  ASSERT_TRUE(first.is_ok()) << first.status();
  const auto pair = client.get("k");
  ASSERT_TRUE(pair.is_ok() && pair->has_value()) << pair.status();
  EXPECT_EQ((*pair)->value(), "v");
  EXPECT_EQ((*pair)->mod_revision(), first->header().revision());
  const auto second = client.put("k", "w", {.prev_kv = true});
  EXPECT_EQ(second->prev_kv().value(), "v");
  EXPECT_EQ(client.get("k", {.revision = first->header().revision()}).value()->value(), "v");
  EXPECT_EQ(client.del("k")->deleted(), 1);
  const auto none = client.get("k");
  ASSERT_TRUE(none.is_ok());
  EXPECT_FALSE(none->has_value());
}

TEST_F(Clients, RangesKnowPrefixLimitAndOrder) {
  for (const char* key : {"a/1", "a/2", "a/3", "b"}) ASSERT_TRUE(client.put(key, key).is_ok());
  const auto two = client.range("a/", {.prefix = true, .limit = 2, .keys_only = true, .sort_order = pb::RangeRequest::DESCEND});
  ASSERT_TRUE(two.is_ok()) << two.status();
  EXPECT_EQ(two->count(), 3);
  EXPECT_TRUE(two->more());
  ASSERT_EQ(two->kvs_size(), 2);
  EXPECT_EQ(two->kvs(0).key(), "a/3");
  EXPECT_EQ(two->kvs(0).value(), "");
  EXPECT_EQ(client.range("", {.prefix = true, .count_only = true})->count(), 4);
  EXPECT_EQ(client.del("a/", {.prefix = true})->deleted(), 3);
}

TEST_F(Clients, ATransactionTakesOneOfItsWays) {
  ASSERT_TRUE(client.put("k", "v").is_ok());
  const Txn swap = Txn().when(value("k") == "v", missing("other")).then(put("k", "w"), get("k")).otherwise(get("k"));
  const auto won = client.txn(swap);
  ASSERT_TRUE(won.is_ok()) << won.status();
  EXPECT_TRUE(won->succeeded());
  EXPECT_EQ(won->responses(1).response_range().kvs(0).value(), "w") << "it sees its own write";
  const auto lost = client.txn(swap);
  EXPECT_FALSE(lost->succeeded());
  EXPECT_EQ(lost->responses(0).response_range().kvs(0).value(), "w");
  const auto nest = client.txn(Txn().then(nested(Txn().when(version("k") > 1).then(del("k")))));
  ASSERT_TRUE(nest.is_ok()) << nest.status();
  EXPECT_EQ(nest->responses(0).response_txn().responses(0).response_delete_range().deleted(), 1);
  EXPECT_FALSE(client.txn(Txn().when(value("jobs/").of_prefix() == "done"))->succeeded()) << "without jobs: as of a missing key";
}

TEST_F(Clients, TheServersWordsArriveAsAStatus) {
  EXPECT_EQ(client.put("", "v").status().code(), Code::kInvalidArgument);
  const auto put = client.put("k", "v");
  EXPECT_EQ(client.get("k", {.revision = put->header().revision() + 100}).status().code(), Code::kOutOfRange);
  ASSERT_TRUE(client.put("k", "w").is_ok());
  ASSERT_TRUE(client.compact(put->header().revision() + 1, true).is_ok());
  const Status gone = client.get("k", {.revision = put->header().revision()}).status();
  EXPECT_EQ(gone.code(), Code::kOutOfRange);
  EXPECT_THAT(gone.message(), testing::HasSubstr("compacted"));
}

TEST_F(Clients, TheClusterTellsAboutItself) {
  const auto members = client.members();
  ASSERT_TRUE(members.is_ok()) << members.status();
  ASSERT_EQ(members->members_size(), 1);
  EXPECT_EQ(members->members(0).name(), "n1");
  const auto status = client.status();
  ASSERT_TRUE(status.is_ok()) << status.status();
  EXPECT_EQ(status->leader(), members->members(0).id());
  ASSERT_TRUE(client.call(kHashKv, {}).is_ok());
  EXPECT_THAT(client.endpoint(), testing::AnyOf(member.endpoint(0), member.endpoint(1)));
}

TEST_F(Clients, AnswersCompleteWhateverTokenWasGiven) {
  std::promise<Status> told;
  client.async_call(kPut, put_request("a", "1"), [&told, only_moves = std::make_unique<int>(1)](Result<pb::PutResponse> answer) { told.set_value(answer.status()); });
  EXPECT_EQ(told.get_future().get(), Status::ok());

  auto future = client.async_call(kPut, put_request("b", "2"), boost::asio::use_future);
  EXPECT_TRUE(future.get().is_ok());

  // On the caller's own executor, not on the client's thread.
  boost::asio::thread_pool pool(1);
  std::promise<std::string> seen;
  std::thread::id ran_on, pool_thread;
  boost::asio::co_spawn(
      pool,
      [&]() -> boost::asio::awaitable<void> {
        pool_thread = std::this_thread::get_id();
        const auto answer = co_await client.async_call(kRange, range_request("b"), boost::asio::use_awaitable);
        ran_on = std::this_thread::get_id();
        seen.set_value(answer.is_ok() ? answer->kvs(0).value() : answer.status().to_string());
      },
      boost::asio::detached);
  EXPECT_EQ(seen.get_future().get(), "2");
  pool.join();
  EXPECT_EQ(ran_on, pool_thread);
}

TEST_F(Clients, ManyThreadsShareOne) {
  constexpr int kThreads = 8, kEach = 50;
  std::vector<std::thread> threads;
  std::atomic<int> failed = 0;
  for (int t = 0; t < kThreads; ++t)
    threads.emplace_back([&, t] {
      for (int i = 0; i < kEach; ++i) failed += !client.put("t" + std::to_string(t) + "/" + std::to_string(i), "").is_ok();
    });
  for (auto& thread : threads) thread.join();
  EXPECT_EQ(failed, 0);
  EXPECT_EQ(client.range("t", {.prefix = true, .count_only = true})->count(), kThreads * kEach);
}

/// Each call of a counter that is put as a transaction must count once, though its connection breaks all the time.
TEST_F(Clients, WritesAreDoneOnceThoughConnectionsBreak) {
  ASSERT_TRUE(client.put("warm", "").is_ok());
  constexpr int kThreads = 4, kEach = 100;
  std::atomic<int> failed = 0, done = 0;
  std::vector<std::thread> threads;
  for (int t = 0; t < kThreads; ++t)
    threads.emplace_back([&, t] {
      const std::string key = "n" + std::to_string(t);
      for (int i = 0; i < kEach; ++i, ++done) {
        // A second execution of an answered or unanswered one would show as one version too many.
        const auto answer = client.put(key, std::to_string(i));
        if (!answer.is_ok()) ++failed;
      }
    });
  int breaks = 0;
  while (done < kThreads * kEach) {
    if (client.endpoint().empty()) continue;
    member.break_connection(client);
    ++breaks;
    const int before = done;
    while (done < before + 20 && done < kThreads * kEach) std::this_thread::yield();
  }
  for (auto& thread : threads) thread.join();
  EXPECT_EQ(failed, 0);
  EXPECT_GE(breaks, 5);
  for (int t = 0; t < kThreads; ++t) EXPECT_EQ(client.get("n" + std::to_string(t)).value()->version(), kEach);
}

TEST_F(Clients, WithoutAMemberACallEndsAtItsDeadline) {
  member.shut(0);
  member.shut(1);
  TestTime time;
  Client timeless(member.channel_options(), time);
  const Duration timeout = ChannelOptions().call_timeout;
  const Instant deadline = time.now() + timeout;
  std::promise<Instant> end;
  timeless.async_call(kPut, put_request("k", "v"), [&](const Result<pb::PutResponse>& answer) {
    EXPECT_THAT(answer.status().code(), testing::AnyOf(Code::kDeadlineExceeded, Code::kUnavailable));
    end.set_value(time.now());
  });
  timeless.run([] {});  // by now it has begun
  // The pauses between dials move the time too, so the test cannot stop it just before the deadline.
  time.pass(timeout);
  const Duration late = end.get_future().get() - deadline;
  EXPECT_GE(late.us, 0);
  EXPECT_LT(late.us, Duration::seconds(1).us);
}

class MethodCalls : public LoopTest {};

TEST_F(MethodCalls, WhatMayNotBeDoneTwiceIsNotSentAgain) {
  // It takes a call, and breaks its connection before it answers.
  Member member;
  Door door(member.port());
  std::optional<Status> added, put;  // they outlive the channel, which ends its open calls
  Channel channel(loop, {.endpoints = {door.endpoint()}}, time);
  pb::MemberAddRequest request;
  request.add_peerurls("http://127.0.0.1:1");
  client::call(channel, kMemberAdd, request, {}, Answered<decltype(kMemberAdd)>([&](Result<pb::MemberAddResponse> answer) { added = answer.status(); }));
  client::call(channel, kPut, put_request("k", "v"), {}, Answered<decltype(kPut)>([&](Result<pb::PutResponse> answer) { put = answer.status(); }));
  std::vector<std::string> keys;
  int changes = 0, writes = 0;
  const auto take = [&] {
    while (!member.backend.idle()) {
      const auto taken = member.backend.next();
      if (const auto* write = std::get_if<server::V3Write>(&*taken)) keys.push_back(write->idempotency_key), ++writes;
      else if (!std::holds_alternative<server::CancelCall>(*taken)) ++changes;
    }
  };
  ASSERT_TRUE(run_until([&] { return take(), writes == 1 && changes == 1; }));
  door.shut();
  ASSERT_TRUE(run_until([&] { return added.has_value(); })) << "its caller must look for himself";
  EXPECT_EQ(added->code(), Code::kUnavailable);
  door.open();
  ASSERT_TRUE(run_until([&] { return take(), writes == 2; }));
  EXPECT_EQ(keys[0], keys[1]);
  EXPECT_GT(keys[0].size(), 33U);
  EXPECT_EQ(changes, 1);
  EXPECT_FALSE(put.has_value());
}

TEST(ClientEnds, OpenCallsAreCancelled) {
  std::promise<Status> told, told_again;
  {
    Client client({.endpoints = {"127.0.0.1:" + std::to_string(free_port())}});
    client.async_call(kPut, put_request("k", "v"), [&](Result<pb::PutResponse> answer) {
      told.set_value(answer.status());
      client.async_call(kPut, put_request("k", "v"), [&](Result<pb::PutResponse> again) { told_again.set_value(again.status()); });
    });
  }
  EXPECT_EQ(told.get_future().get().code(), Code::kCancelled);
  EXPECT_EQ(told_again.get_future().get().code(), Code::kCancelled);
}

}  // namespace
}  // namespace rallypoint::client
