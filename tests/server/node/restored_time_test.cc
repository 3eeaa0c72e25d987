// server/node/time_keeper.h: the cluster time from which a restarted member goes on.
#include "server/node/time_keeper.h"

#include <gtest/gtest.h>

#include "server/state/command.pb.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

class RestoredTime : public testing::Test {
 protected:
  static Instant at(int64_t millis) { return {millis * 1000}; }

  void add_entry(uint64_t term, Instant stamp, const std::vector<Bytes>& commands = {}) {
    raft::Entry& entry = log_.emplace_back();
    entry.term = Term(term);
    entry.index = Index(log_.size());
    entry.kind = raft::EntryKind::kCommand;
    entry.payload = encode_entry({stamp, 0}, commands);
  }
  void add_mark(uint64_t term, Instant stamp, Instant monotonic, uint64_t machine = 1) {
    pb::Command command;
    command.mutable_time_mark()->set_machine(machine);
    command.mutable_time_mark()->set_monotonic_us(monotonic.us);
    add_entry(term, stamp, {Bytes(command.SerializeAsString())});
  }
  Instant time_after_start(Instant monotonic) {
    TestClock clock;
    clock.now = monotonic;
    return TimeKeeper(NodeSettings(), log_, Instant(), clock).cluster_time(monotonic);
  }

 private:
  std::vector<raft::Entry> log_;
};

TEST_F(RestoredTime, IncludesTheRestartOfTheLastLeader) {
  add_mark(1, at(1000), at(50'000));
  add_entry(1, at(1200));
  EXPECT_EQ(time_after_start(at(50'900)), at(1900));
}

TEST_F(RestoredTime, DoesNotMakeUpForTimeThatALaterLeaderHasLost) {
  add_mark(1, at(1000), at(50'000));
  add_entry(2, at(1200));
  EXPECT_EQ(time_after_start(at(50'900)), at(1200));
}

TEST_F(RestoredTime, IgnoresAMarkOfAnotherMachineOrBoot) {
  add_mark(1, at(1000), at(50'000), 2);
  EXPECT_EQ(time_after_start(at(50'900)), at(1000));
}

TEST_F(RestoredTime, CountsALongStopAsAnOutage) {
  add_mark(1, at(1000), at(50'000));
  const Duration election = NodeSettings().election_timeout();
  EXPECT_EQ(time_after_start(at(9'000'000)), at(2000) + election + election);
}

TEST_F(RestoredTime, IsNotBeforeTheLastStamp) {
  add_mark(1, at(1000), at(50'000));
  add_entry(1, at(40'000));
  EXPECT_EQ(time_after_start(at(90'000)), at(40'000));
}

}  // namespace
}  // namespace rallypoint::server
