// The state of rallypoint.v1 as one member has it, with requests out of a log, time, and restarts.
#pragma once

#include <gtest/gtest.h>

#include <memory>

#include "rendezvous/dispatch.h"
#include "rendezvous/rendezvous.pb.h"
#include "server/training/state/rally_state.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::server {

using rendezvous::Answer;
using rendezvous::Kind;

template <class Request>
Kind kind_of_request(const Request&) {
  Kind kind = Kind::kNone;
  rendezvous::for_each_method([&]<class Row>(Row) {
    if constexpr (std::is_same_v<typename Row::Request, Request>) kind = Row::kRow.kind;
  });
  return kind;
}

class RallyStateTest : public testing::Test {
 protected:
  template <class Request>
  Answer apply(Kind kind, const Request& request) {
    pb::RallyWrite write;
    write.set_kind(static_cast<uint32_t>(kind));
    write.set_request(request.SerializeAsString());
    write.set_compat_0_2(has_compat_0_2);
    last_touched.clear();
    return state->apply(write, {now, now.us + wall_offset_us, 1, version}, last_touched);
  }
  void advance(Duration time) {
    now = now + time;
    rendezvous::Touched touched;
    state->advance({now, now.us + wall_offset_us, 1, version}, touched);
  }
  /// As the state machine does it at an upgrade or a downgrade.
  void change_version(ClusterVersion to) {
    version = to;
    reload(*state, engine);
  }
  void reload(RallyState& replica, storage::MemoryEngine& rows) const {
    storage::WriteBatch batch;
    replica.collect_changes(batch);
    ASSERT_TRUE(rows.write(batch).is_ok());
    replica.set_version(version);
    ASSERT_TRUE(replica.load(rows).is_ok());
  }
  /// The rows say what the memory does.
  void restart() {
    storage::WriteBatch batch;
    state->collect_changes(batch);
    ASSERT_TRUE(engine.write(batch).is_ok());
    const auto deadline = state->next_deadline();
    const uint64_t digest = state->digest();
    state = std::make_unique<RallyState>();
    state->set_version(version);
    const Status status = state->load(engine);
    ASSERT_TRUE(status.is_ok()) << status;
    EXPECT_EQ(state->next_deadline(), deadline);
    EXPECT_EQ(state->digest(), digest);
  }

  std::unique_ptr<RallyState> state = std::make_unique<RallyState>();
  storage::MemoryEngine engine;
  Instant now{1'000'000};
  int64_t wall_offset_us = 0;  ///< It grows in an outage, in which cluster time stands still.
  ClusterVersion version = ClusterVersion::k1;
  bool has_compat_0_2 = false;  ///< of the member that receives the requests
  rendezvous::Touched last_touched;  ///< by the newest apply()
};

}  // namespace rallypoint::server
