// AgingCluster: three whole members whose ticks last minutes or hours, so that a year passes quickly.
//
// Between two ticks the clock jumps. After each jump, messages take a millisecond each, as in the other
// tests. Heartbeats, elections and the compaction of the log count ticks, so they keep their proportions.
// Leases, jobs and tokens count cluster time, so they have their real lifetimes.
#pragma once

#include <functional>
#include <utility>
#include <vector>

#include "tests/support/node_loop_support.h"

namespace rallypoint::sim::live {

class AgingCluster {
 public:
  /// Returns when the cluster has a leader and the version `state.newest`.
  AgingCluster(Duration tick, const server::StateSettings& state);

  /// Sends a call whose answer does not matter, or that is held. Returns it for a later CancelCall.
  template <class Request>
  server::Call hold(server::TestNode& node, Request request) {
    request.call = {&node.answers, ++node.tokens, caller};
    const server::Call call = request.call;
    post(node, std::move(request));
    return call;
  }
  /// Sends a call that must have succeeded by the end of finish(). A member keeps the order of writes.
  template <class Request>
  void send(server::TestNode& node, Request request) {
    expected_.emplace_back(&node, hold(node, std::move(request)).token);
  }
  static void post(server::TestNode& node, server::Request request);
  /// Runs until all calls of send() are answered and no message is under way.
  void finish();
  /// `just_before` runs a few milliseconds before the tick.
  void pass_tick(const std::function<void()>& just_before = {});

  /// Returns the allocations of all members from the request until the new leader has settled.
  int64_t move_leader();
  /// Kills the member and starts it again. If it led, the others first elect a successor.
  void crash_and_restart(server::TestNode& node);
  void make_leader(server::TestNode& node);

  server::TestNode& member(size_t index) { return *nodes_.nodes[index % nodes_.nodes.size()]; }
  server::TestNode& leader();
  const server::StateMachine& state() { return leader().loop->machine(); }

  const Duration tick;
  auth::Caller caller = auth::Caller::kAnonymous;  ///< of the following calls

 private:
  [[nodiscard]] bool is_quiet() const;
  /// Passes ticks until all running members are registered and have applied the leader's log.
  void recover();

  server::TestNodes nodes_;
  std::vector<std::pair<server::TestNode*, uint64_t>> expected_;
};

}  // namespace rallypoint::sim::live
