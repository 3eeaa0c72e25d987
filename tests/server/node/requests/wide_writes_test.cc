// server/node/requests/wide_writes.h: cold writes wait for their rows, and the disk does not work for ended
// ones.
#include "server/node/requests/wide_writes.h"

#include <gtest/gtest.h>

#include <memory>

#include "tests/support/memory_engine.h"

namespace rallypoint::server {
namespace {

struct CountedRead final : mvcc::EngineRead {
  CountedRead() : EngineRead(std::make_shared<storage::MemoryEngine>()) {}
  Status read(const storage::Engine&) override {
    ++reads;
    return Status::ok();
  }
  int reads = 0;
};

TEST(WideWrites, OnlyColdWritesThatStillWaitReadTheDisk) {
  Proposals proposals{NodeId(1)};
  WideWrites writes(proposals);
  const auto add = [&](uint64_t token, int64_t deadline_us) {
    auto load = std::make_shared<CountedRead>();
    return std::pair(load, writes.add_cold({.token = token}, "write", Instant{deadline_us}, load));
  };
  const auto cancelled = add(1, 100), expired = add(2, 10), waiting = add(3, 100);
  writes.cancel({.token = 1});
  EXPECT_EQ(writes.take_expired(Instant{50}).size(), 1U);
  for (const auto& [load, number] : {cancelled, expired, waiting}) {
    load->run();
    writes.on_loaded(number);
  }
  EXPECT_EQ(cancelled.first->reads, 0);
  EXPECT_EQ(expired.first->reads, 0);
  EXPECT_EQ(waiting.first->reads, 1);
  EXPECT_EQ(proposals.waiting(), 1U);
}

TEST(WideWrites, CheapWritesPauseOnlyAfterTheyHaveUsedTheirShareOfATick) {
  Proposals proposals{NodeId(1)};
  WideWrites writes(proposals);
  const Instant deadline{9'000'000};
  Instant now{1'000'000};
  for (uint64_t call = 1; call <= 50; ++call) writes.add({nullptr, call}, "w", deadline, now);
  while (writes.is_due(now)) {
    writes.propose_if_due(now);
    proposals.expire(deadline, [](const Proposals::Waiter&, bool) { return false; });
    const Instant began = std::exchange(now, now + Duration::micros(100));
    writes.on_applied(began, now);
  }
  EXPECT_EQ(writes.waiting(), 50U - 13);
}

}  // namespace
}  // namespace rallypoint::server
