#include "rendezvous/tcpstore/write_order.h"

#include <deque>

#include "tests/rendezvous/store/store_support.h"

namespace rallypoint::tcpstore {
namespace {

class WriteOrderTest : public testing::Test {
 protected:
  using Ticket = WriteOrder::Ticket;

  /// Each call has a connection of its own.
  Ticket add(v1::StoreOperation operation, const std::vector<std::string>& keys) {
    requests.push_back(rendezvous::store_request(operation, keys, {"v"}));
    return order.add(requests.back(), &requests.back());
  }
  Ticket start(char name, Ticket ticket) {
    order.start_in_turn(ticket, [this, name] { started += name; });
    return ticket;
  }

  std::deque<v1::StoreRequest> requests;
  WriteOrder order;
  std::string started;
};

TEST_F(WriteOrderTest, ACallWaitsOnlyForEarlierSilentWritesOfItsKeys) {
  const Ticket other = start('a', add(v1::STORE_SET, {"x"}));
  const Ticket set = start('b', add(v1::STORE_SET, {"/worker/attempt_3/k"}));
  start('D', add(v1::STORE_DELETE, {"/worker/attempt_0/k"}));
  start('L', add(v1::STORE_LIST, {}));
  start('N', add(v1::STORE_ADD, {"n"}));
  start('c', add(v1::STORE_SET, {"/worker/attempt_0/k"}));
  EXPECT_EQ(started, "abN");
  order.end(set);
  EXPECT_EQ(started, "abNDc");
  order.end(other);
  EXPECT_EQ(started, "abNDcL");
}

TEST_F(WriteOrderTest, AWaitStartsAtOnceAndFetchesNoOutdatedValue) {
  add(v1::STORE_SET, {"k"});
  for (const std::string key : {"k", "other"}) {
    v1::StoreRequest wait = rendezvous::store_request(v1::STORE_WAIT, {key});
    wait.set_with_value(true);
    start('W', order.add(wait, this));
    EXPECT_EQ(wait.with_value(), key != "k");
  }
  EXPECT_EQ(started, "WW");
}

TEST_F(WriteOrderTest, WritesOfAContendedKeyStartTogetherAndAReadFollowsAll) {
  std::vector<Ticket> writes;
  for (const char name : {'a', 'b', 'c'}) writes.push_back(start(name, add(v1::STORE_APPEND, {"k"})));
  EXPECT_EQ(started, "a");
  writes.push_back(start('d', add(v1::STORE_APPEND, {"k"})));
  start('G', add(v1::STORE_GET, {"k"}));
  for (; !writes.empty(); writes.pop_back()) {
    EXPECT_EQ(started, "abcd");
    order.end(writes.back());
  }
  for (const char name : {'e', 'f'}) start(name, add(v1::STORE_APPEND, {"k"}));
  EXPECT_EQ(started, "abcdGe");
}

TEST_F(WriteOrderTest, AMergedWriteOvertakesNoOtherWriteOfItsKey) {
  const Ticket ticket = add(v1::STORE_SET, {"a"});
  add(v1::STORE_SET, {"b"});
  const auto merge = [&](v1::StoreOperation operation, const std::string& key) {
    return order.merge(ticket, requests.front(), rendezvous::store_request(operation, {key}, {"v"}));
  };
  EXPECT_FALSE(merge(v1::STORE_SET, "b"));
  EXPECT_FALSE(merge(v1::STORE_APPEND, "a"));
  EXPECT_TRUE(merge(v1::STORE_SET, "c"));
  EXPECT_TRUE(order.is_written("c"));
  order.end(ticket);
  EXPECT_FALSE(order.is_written("c"));
}

TEST_F(WriteOrderTest, NothingPassesARepeatedWriteWhenACallBetweenThemIsCancelled) {
  const Ticket first = start('a', add(v1::STORE_SET, {"k"}));
  const Ticket cancelled = start('b', add(v1::STORE_SET, {"k"}));
  start('c', add(v1::STORE_SET, {"k"}));
  order.end(cancelled);
  start('a', first);
  EXPECT_EQ(started, "aa");
  order.end(first);
  EXPECT_EQ(started, "aac");
}

TEST_F(WriteOrderTest, AWriteOfVeryManyKeysRunsAlone) {
  const Ticket before = start('a', add(v1::STORE_SET, {"k"}));
  const Ticket wide = start('b', add(v1::STORE_SET, std::vector<std::string>(2000, "k")));
  start('G', add(v1::STORE_GET, {"k"}));
  EXPECT_EQ(started, "a");
  order.end(before);
  EXPECT_EQ(started, "ab");
  EXPECT_TRUE(order.is_written("k"));
  order.end(wide);
  EXPECT_EQ(started, "abG");
}

}  // namespace
}  // namespace rallypoint::tcpstore
