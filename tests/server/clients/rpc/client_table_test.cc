#include "server/clients/rpc/client_table.h"

#include <gmock/gmock.h>

#include <thread>

namespace rallypoint::server {
namespace {

class BusiestClientsTest : public testing::Test {
 protected:
  static constexpr std::string_view kPut = "/KV/Put", kRange = "/KV/Range";
  static Instant second(int64_t seconds) { return Instant() + Duration::seconds(1000 + seconds); }

  static void count(ClientTable& table, const std::string& address, Instant now, uint64_t bytes = 1,
                    std::string_view method = kPut, uint64_t caller = 0) {
    table.count({auth::Caller{caller}, address, std::hash<std::string>()(address), method},
                {1, bytes, 2 * bytes}, now);
  }
  /// Callers 17 and 18 are one user.
  BusiestClients read(Instant now, size_t rows_max = 200, bool by_bytes = false) const {
    return tables.busiest(now, rows_max, by_bytes, [](auth::Caller caller) {
      return caller == auth::Caller{18} ? auth::Caller{17} : caller;
    });
  }
  static std::vector<std::string> lines(const BusiestClients& busiest) {
    std::vector<std::string> all;
    all.reserve(busiest.rows.size());
    for (const ClientRow& row : busiest.rows)
      all.push_back(std::to_string(static_cast<uint64_t>(row.caller)) + " " + row.address + " " +
                    std::string(row.method) + " " + std::to_string(row.traffic.calls));
    return all;
  }

  ClientTables tables{second(0)};
  ClientTable& first = tables.add();
  ClientTable& other = tables.add();
};

TEST_F(BusiestClientsTest, RowsJoinLoopsAndPrincipalsOfOneUser) {
  count(first, "a", second(1), 1, kPut, 17);
  count(other, "a", second(2), 1, kPut, 18);
  count(other, "a", second(2), 1, kPut, 17);
  count(first, "a", second(2), 1, kRange, 17);
  count(first, "a", second(2), 1, kRange, 17);
  count(first, "b", second(3), 500, kPut, 17);
  EXPECT_THAT(lines(read(second(4))),
              testing::ElementsAre("17 a /KV/Put 3", "17 a /KV/Range 2", "17 b /KV/Put 1"));
  const BusiestClients largest = read(second(4), 1, /*by_bytes=*/true);
  EXPECT_THAT(lines(largest), testing::ElementsAre("17 b /KV/Put 1"));
  EXPECT_EQ(largest.rows[0].traffic.response_bytes, 1000);
  EXPECT_EQ(largest.total.calls, 6);
  EXPECT_EQ(largest.window, Duration::seconds(4));
}

TEST_F(BusiestClientsTest, CountsCoverExactlyTheWindow) {
  for (int64_t now = 0; now < 200; ++now) {
    const BusiestClients busiest = read(second(now));
    ASSERT_EQ(Duration::seconds(static_cast<int64_t>(busiest.total.calls)), busiest.window);
    ASSERT_EQ(busiest.rows.empty() ? 0 : busiest.rows[0].traffic.calls, busiest.total.calls);
    ASSERT_GE(busiest.window, Duration::seconds(std::min<int64_t>(now, 55)));
    count(first, "a", second(now));
  }
  EXPECT_TRUE(read(second(260)).rows.empty());
}

TEST_F(BusiestClientsTest, BusyClientIsFoundAmongManyQuietOnes) {
  for (int i = 0; i < 100'000; ++i) {
    const Instant now = second(i / 2000);
    count(first, "10.0." + std::to_string(i % 10'000), now);
    if (i >= 50'000 && i % 50 == 0) count(first, "busy", now);
  }
  const BusiestClients busiest = read(second(50));
  EXPECT_EQ(busiest.rows.size(), 200);
  EXPECT_EQ(busiest.rows[0].address, "busy");
  EXPECT_GE(busiest.rows[0].traffic.calls, 990);
  EXPECT_LE(busiest.rows[1].traffic.calls, 10) << "a row has inherited the counts of another client";
  EXPECT_EQ(busiest.total.calls, 101'000);
}

TEST_F(BusiestClientsTest, ReaderNeverSeesTheNamesOfTwoClientsInOneRow) {
  std::atomic<bool> is_done = false;
  std::thread writer([&] {
    for (uint64_t i = 100; !is_done; ++i)
      count(first, std::string(40, '.') + std::to_string(i), second(1), 1, i % 2 == 0 ? kPut : kRange, i);
  });
  for (size_t rows = 0; rows < 20'000;) {
    for (const ClientRow& row : read(second(1), 2000).rows) {
      const auto caller = static_cast<uint64_t>(row.caller);
      EXPECT_EQ(row.address, std::string(40, '.') + std::to_string(caller));
      EXPECT_EQ(row.method, caller % 2 == 0 ? kPut : kRange);
      ++rows;
    }
  }
  is_done = true;
  writer.join();
}

}  // namespace
}  // namespace rallypoint::server
