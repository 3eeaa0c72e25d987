#include "rendezvous/tcpstore/write_order.h"

#include "tests/rendezvous/store/store_support.h"

namespace rallypoint::tcpstore {
namespace {

class WriteOrderTest : public testing::Test {
 protected:
  using Ticket = WriteOrder::Ticket;

  Ticket add(v1::StoreOperation operation, const std::vector<std::string>& keys, size_t value_bytes = 0) {
    return order.add(rendezvous::store_request(operation, keys, {std::string(value_bytes, 'v')}));
  }
  Ticket start(char name, Ticket ticket) {
    order.start_in_turn(ticket, [this, name] { started += name; });
    return ticket;
  }

  WriteOrder order;
  std::string started;
};

TEST_F(WriteOrderTest, AWriteWithAReplyWaitsForAllEarlierSilentWritesAndNoLaterOne) {
  const Ticket first = start('a', add(v1::STORE_SET, {"x"})), second = add(v1::STORE_SET, {"k"});
  start('D', add(v1::STORE_DELETE, {"k"}));
  start('N', add(v1::STORE_ADD, {"n"}));
  start('c', add(v1::STORE_SET, {"other"}));
  start('d', add(v1::STORE_SET, {"k"}));
  order.end(first);
  start('b', second);
  EXPECT_EQ(started, "acb");
  order.end(second);
  EXPECT_EQ(started, "acbDNd");
}

TEST_F(WriteOrderTest, AReadWaitsOnlyForItsKeysAndNobodyWaitsForAWaitingCall) {
  const Ticket set = start('a', add(v1::STORE_SET, {"/worker/attempt_3/k"}));
  start('G', add(v1::STORE_GET, {"x", "/worker/attempt_0/k"}));
  start('W', add(v1::STORE_WAIT, {"x"}));
  start('B', add(v1::STORE_BARRIER, {"x"}));
  EXPECT_EQ(started, "aW");
  order.end(set);
  EXPECT_EQ(started, "aWGB");
  EXPECT_TRUE(order.is_idle());
}

TEST_F(WriteOrderTest, ShortAppendsOfManyRanksStartTogetherButInOrder) {
  const Ticket first = add(v1::STORE_APPEND, {"k"});
  for (int i = 0; i < 50'000; ++i) start('b', add(v1::STORE_APPEND, {"k"}));
  start('S', add(v1::STORE_SET, {"k"}));
  start('a', first);
  EXPECT_TRUE(started == 'a' + std::string(50'000, 'b'));
}

TEST_F(WriteOrderTest, NothingPassesALongWriteWhenACallBetweenThemIsCancelled) {
  const Ticket large = start('a', add(v1::STORE_SET, {"k"}, 100'000));
  const Ticket cancelled = start('b', add(v1::STORE_SET, {"k"}));
  start('c', add(v1::STORE_SET, {"k"}));
  order.end(cancelled);
  EXPECT_EQ(started, "a");
  order.end(large);
  EXPECT_EQ(started, "ac");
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
