#include "server/coordination/calls/fair_queue.h"

#include <gtest/gtest.h>

#include "tests/support/test_accounts.h"

namespace rallypoint::server {
namespace {

TEST(FairQueue, LinesTakeTurnsInOrderOfArrivalUnlessTheyArePaused) {
  TestAccounts accounts;
  FairQueue<char> queue;
  for (const char item : std::string("ppcccabb")) queue.push(accounts[item], item);
  const auto drain = [&] {
    std::string order;
    while (queue.has_ready()) {
      const auto first = queue.next_line().begin();
      order += *first;
      queue.erase(accounts[*first], first);
    }
    return order;
  };
  queue.next_line();
  queue.pause_line();
  EXPECT_EQ(drain(), "cabcbc");
  queue.push(accounts['a'], 'a');
  queue.resume_first();
  EXPECT_EQ(drain(), "pap");
  EXPECT_FALSE(queue.has_paused());
}

}  // namespace
}  // namespace rallypoint::server
